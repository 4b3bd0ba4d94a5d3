apiVersion: v1
kind: Service
metadata:
  name: farshore
  labels: {app: farshore}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: farshore}
  ports:
    - {name: grpc, port: 7400}
---
# Clients and other regions connect to each node directly, so each needs its own address.
# The node terminates TLS.
# Port 7480 answers once the node's node.toml has http = "0.0.0.0:7480".
apiVersion: v1
kind: Service
metadata:
  name: farshore-0
spec:
  type: LoadBalancer
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: farshore-0}
  ports:
    - {name: grpc, port: 7400}
    - {name: http, port: 7480}
---
apiVersion: v1
kind: Service
metadata:
  name: farshore-1
spec:
  type: LoadBalancer
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: farshore-1}
  ports:
    - {name: grpc, port: 7400}
    - {name: http, port: 7480}
