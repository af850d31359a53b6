from eviction import PassResults, Requeue

results = PassResults()
results.add("node-1", Requeue.after(30))
results.add("node-2", Requeue.after(5))
print(results.source, results.requeue.delay)  # node-2 5.0
