from kubernetes import client

from informer import blocking, conditions
from informer.resources import JOBS


def wait_for_migration(batch: client.BatchV1Api) -> None:
    job = blocking.wait_for(
        batch, JOBS, "migrate", conditions.job_succeeded, namespace="shop", timeout=600
    )
    print("completed at", job["status"]["completionTime"])
