# Lets machine upgrades and drains evict only one node of this region at a time.
#
# A budget cannot see other Kubernetes clusters. Three of them could evict three of six nodes at once,
# which stops backups and restores until one is back. Give each cluster its own maintenance window.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: farshore
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: farshore}
