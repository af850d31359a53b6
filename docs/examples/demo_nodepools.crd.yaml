# A stand-in for HyperShift's NodePool CRD, with the one field that teardown.py reads.
# It has the same name as the real CRD, so install it only with `kubectl create`. On a
# HyperShift cluster, `apply` would overwrite the real CRD, and `delete` would delete
# every NodePool.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: nodepools.hypershift.openshift.io
spec:
  group: hypershift.openshift.io
  scope: Namespaced
  names: {kind: NodePool, plural: nodepools}
  versions:
    - name: v1beta1
      served: true
      storage: true
      schema:
        openAPIV3Schema:
          type: object
          properties:
            spec:
              type: object
              properties:
                nodeDrainTimeout: {type: string}
