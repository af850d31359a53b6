"""One operator, written with this library and with kopf: each Website gets a finalizer, a ConfigMap and the condition Ready.

Both programs run for the namespace `default` of KUBECONFIG, and print a line once they have handled as many Websites as their
argument says.
"""
