# The nodes of one region. Each region is a Kubernetes cluster with its own copy of this folder.
#
#   docker build -f deploy/Dockerfile -t registry.example.org/farshore . && docker push registry.example.org/farshore
#   farshore cluster init --dir cluster --config-dir /var/lib/farshore/etc \
#     --node north-0=aws/eu-west-1=north-0.example.org:7400 --node north-1=aws/eu-west-1=north-1.example.org:7400 \
#     --node south-0=gcp/europe-west4=south-0.example.org:7400 ...
#   mkdir -p deploy/kubernetes/node-0 && cp cluster/nodes/north-0/* deploy/kubernetes/node-0/
#   mkdir -p deploy/kubernetes/node-1 && cp cluster/nodes/north-1/* deploy/kubernetes/node-1/
#   kubectl apply -k deploy/kubernetes
#
# - Replace registry.example.org with your registry, here and below.
# - Point each node's DNS name at its service, farshore-0 or farshore-1.
# - The bootstrap node also has a bootstrap.json. Add it to the files of that node's secret.
# - To change configuration or certificates, edit cluster/nodes and repeat the last three commands.
#   Pods read their files at startup, so then run:
#   kubectl -n farshore rollout restart statefulset farshore
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: farshore
resources:
  - namespace.yaml
  - nodes.yaml
  - services.yaml
  - disruption.yaml
generatorOptions:
  disableNameSuffixHash: true
secretGenerator:
  - name: farshore-0
    files: [node-0/node.toml, node-0/ca.pem, node-0/node.pem, node-0/node.key]
  - name: farshore-1
    files: [node-1/node.toml, node-1/ca.pem, node-1/node.pem, node-1/node.key]
images:
  - name: farshore
    newName: registry.example.org/farshore
    newTag: latest
