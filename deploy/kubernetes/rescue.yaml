# Runs one recovery command for the stopped node farshore-0, with its volume, keys and address.
# This pod is not part of the deployment; see docs/cluster/without-ssh.md.
#
#   kubectl -n farshore scale statefulset farshore --replicas 0
#   kubectl apply -f deploy/kubernetes/rescue.yaml
#   kubectl -n farshore logs -f rescue-0
#   kubectl -n farshore delete pod rescue-0
#
# For another node: sed s/-0/-1/ deploy/kubernetes/rescue.yaml | kubectl apply -f -
apiVersion: v1
kind: Pod
metadata:
  name: rescue-0
  namespace: farshore
  # The node's service selects this label.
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
      # Use the nodes' image:
      # kubectl -n farshore get statefulset farshore -o jsonpath='{.spec.template.spec.containers[0].image}'
      image: farshore
      # Changes nothing without the confirmation flag.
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
