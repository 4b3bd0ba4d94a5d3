# Each pod is one storage node with a disk of its own. Which one follows from its name.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: farshore
  labels: {app: farshore}
spec:
  serviceName: farshore
  replicas: 2
  # All at once: a founding waits for all founders.
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels: {app: farshore}
  template:
    metadata:
      labels: {app: farshore}
    spec:
      # A node syncs before it answers; it only finishes what is under way.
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
          # Two nodes on one machine are lost together, and count as two.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: farshore}
      initContainers:
        # The founding node renames a file beside its configuration, and a node finds new certificates there: so it has a place of its own.
        # The image of Farshore has no shell.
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
          # The HTTP interface listens on the pod's own loopback, so it is asked from inside.
          readinessProbe: &ready
            exec:
              command: ["/usr/local/bin/farshore", "node", "ready", "--config", "/var/lib/farshore/etc/node.toml"]
            periodSeconds: 10
            timeoutSeconds: 6
          # Others may have to come up first, and a replica may have to be learnt.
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
          # Only for new volumes, and fixed while the StatefulSet is there. To enlarge one: kubectl -n farshore edit pvc data-farshore-0
          requests: {storage: 1Ti}
