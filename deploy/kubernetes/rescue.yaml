# The node farshore-0 for a command that wants it stopped: on its volume, where its keys lie too since its last start, and at its address.
# Part of no deployment; docs/operations.md says when it is needed, under "Disaster".
#
#   kubectl -n farshore scale statefulset farshore --replicas 0
#   kubectl apply -f deploy/kubernetes/rescue.yaml
#   kubectl -n farshore logs -f rescue-0
#   kubectl -n farshore delete pod rescue-0
#
# Another node: sed s/-0/-1/ deploy/kubernetes/rescue.yaml | kubectl apply -f -
apiVersion: v1
kind: Pod
metadata:
  name: rescue-0
  namespace: farshore
  # By this the service of the node finds it.
  labels: {statefulset.kubernetes.io/pod-name: farshore-0}
spec:
  restartPolicy: Never
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 1000
    runAsGroup: 1000
    fsGroup: 1000
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile: {type: RuntimeDefault}
  containers:
    - name: node
      # That of the nodes: kubectl -n farshore get statefulset farshore -o jsonpath='{.spec.template.spec.containers[0].image}'
      image: farshore
      # Without a confirmation it changes nothing.
      args: ["node", "recover-quorum", "--config", "/var/lib/farshore/etc/node.toml"]
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities: {drop: [ALL]}
      volumeMounts:
        - {name: data, mountPath: /var/lib/farshore}
  volumes:
    - name: data
      persistentVolumeClaim: {claimName: data-farshore-0}
