"""One operator, written with this library and with kopf: each Website gets a finalizer, a ConfigMap and the condition Ready.

Both programs run for the namespace WEBSITES_NAMESPACE of KUBECONFIG. Their first argument lists numbers of Websites, with commas
between them. They print a line whenever they have handled one of those numbers.
"""
