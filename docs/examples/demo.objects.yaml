# Objects for trying teardown.py on a disposable control plane with simulated kubelets.
# The nodes have no machines, and their taint keeps other workloads away.
apiVersion: v1
kind: Namespace
metadata: {name: teardown-demo}
---
apiVersion: hypershift.openshift.io/v1beta1
kind: NodePool
metadata:
  name: demo-invalid
  namespace: teardown-demo
  finalizers: [example.test/hold]
spec: {nodeDrainTimeout: "1"} # the unit is missing
---
apiVersion: hypershift.openshift.io/v1beta1
kind: NodePool
metadata:
  name: demo-known-bad
  namespace: teardown-demo
  finalizers: [example.test/hold]
spec: {nodeDrainTimeout: 24h}
---
apiVersion: hypershift.openshift.io/v1beta1
kind: NodePool
metadata:
  name: demo-valid
  namespace: teardown-demo
  finalizers: [example.test/hold]
spec: {nodeDrainTimeout: 24h}
---
apiVersion: v1
kind: Node
metadata:
  name: demo-node-1
  labels: {hypershift.openshift.io/nodePool: demo-invalid}
spec: {taints: [{key: example.test/demo, effect: NoSchedule}]}
---
apiVersion: v1
kind: Node
metadata:
  name: demo-node-2
  labels: {hypershift.openshift.io/nodePool: demo-known-bad}
spec: {taints: [{key: example.test/demo, effect: NoSchedule}]}
---
apiVersion: v1
kind: Node
metadata:
  name: demo-node-3
  labels: {hypershift.openshift.io/nodePool: demo-valid, example.test/demo: web}
spec: {taints: [{key: example.test/demo, effect: NoSchedule}]}
---
apiVersion: v1
kind: Node
metadata:
  name: demo-node-4
  labels: {hypershift.openshift.io/nodePool: demo-valid, example.test/demo: db}
spec: {taints: [{key: example.test/demo, effect: NoSchedule}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: web, namespace: teardown-demo}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      nodeSelector: {example.test/demo: web}
      tolerations: [{key: example.test/demo}]
      containers: [{name: web, image: example.test/none}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: teardown-demo}
spec:
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      nodeSelector: {example.test/demo: db}
      tolerations: [{key: example.test/demo}]
      containers: [{name: db, image: example.test/none}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: db, namespace: teardown-demo}
spec:
  minAvailable: 1
  selector: {matchLabels: {app: db}}
