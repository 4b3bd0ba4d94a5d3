# Each pod is one storage node with its own volume. The pod's ordinal selects its secret.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: farshore
  labels: {app: farshore}
spec:
  serviceName: farshore
  replicas: 2
  # The bootstrap waits for all initial voters, so the pods must start together.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels: {app: farshore}
  template:
    metadata:
      labels: {app: farshore}
    spec:
      # Lets requests in flight finish. Acknowledged writes are already synced.
      terminationGracePeriodSeconds: 30
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        runAsGroup: 1000
        fsGroup: 1000
        # By default the kubelet walks every shard at each start to set its group.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          # Placement assumes that nodes fail independently, so they must not share a machine.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: farshore}
      initContainers:
        # Copies the secret to the volume, because the bootstrap node must rename bootstrap.json.
        # It uses busybox, because the Farshore image has no shell.
        - name: configuration
          image: busybox:1.37
          command: ["/bin/sh", "-c"]
          args:
            - |
              set -e
              mkdir -p /var/lib/farshore/etc
              cp -Lf /secrets/"${HOSTNAME##*-}"/* /var/lib/farshore/etc/
              if [ -e /var/lib/farshore/etc/bootstrap.done ]; then rm -f /var/lib/farshore/etc/bootstrap.json; fi
          securityContext: &confined
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/farshore}
            - {name: node-0, mountPath: /secrets/0, readOnly: true}
            - {name: node-1, mountPath: /secrets/1, readOnly: true}
      containers:
        - name: node
          image: farshore
          args: ["node", "run", "--config", "/var/lib/farshore/etc/node.toml"]
          ports:
            - {name: grpc, containerPort: 7400}
          securityContext: *confined
          resources:
            requests: {cpu: 250m, memory: 512Mi}
            limits: {memory: 2Gi}
          # HTTP listens on the pod's loopback address, so the probe runs inside the pod.
          readinessProbe: &ready
            exec:
              command: ["/usr/local/bin/farshore", "node", "ready", "--config", "/var/lib/farshore/etc/node.toml"]
            periodSeconds: 10
            timeoutSeconds: 6
          # Startup may wait for other nodes, or for a resync of the catalogue.
          startupProbe:
            tcpSocket: {port: grpc}
            periodSeconds: 5
            failureThreshold: 120
          livenessProbe:
            tcpSocket: {port: grpc}
            periodSeconds: 20
            failureThreshold: 6
          volumeMounts:
            - {name: data, mountPath: /var/lib/farshore}
      volumes:
        - name: node-0
          secret: {secretName: farshore-0, defaultMode: 0400}
        - name: node-1
          secret: {secretName: farshore-1, defaultMode: 0400}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          # Applies to new volumes only, and cannot change while the StatefulSet exists.
          # To enlarge a volume: kubectl -n farshore edit pvc data-farshore-0
          requests: {storage: 1Ti}
