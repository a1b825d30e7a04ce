"""A cluster of 20 nodes as kube-prometheus scrapes it: 30,000 series, every 30 s for five hours, with pods that come and go.

What its rules read over days goes back as far as they read.
"""

from itertools import product

from .files import Files
from .samples import DAY, HOUR, MINUTE, Data, Target

NODES = 20
WORKLOADS = 140
NAMESPACES = 10
API_RESOURCES = 25
HISTORY = 5 * HOUR
# Pods are replaced for this long after the data set's end, for runs in real time.
CHURN_AHEAD = HOUR
PAGE_BYTES = 4096
VERBS = ["GET", "LIST", "POST", "PUT", "PATCH", "DELETE"]
SCOPES = ["resource", "namespace", "cluster"]
SLI_BOUNDS = [0.05, 0.1, 0.5, 1, 5, 30, 60]
BOUNDS = [0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10]
CPU_MODES = ["idle", "user", "system", "iowait", "steal", "irq", "softirq", "nice"]


def kubernetes(data: Data, _: Files) -> None:
    data.variables = {"cluster": "prod", "namespace": "team-1", "type": "deployment", "workload": "app-1", "volume": "data-1"}
    data.variables |= {"node": node_name(1), "instance": node_name(1), "~instance": ".*"}
    state = data.target(data.end - HISTORY, job="kube-state-metrics", instance="10.2.0.9:8443")
    state.constant("up")
    cadvisors = []
    for number in data.scaled(NODES):
        node_exporter(data, number)
        node_state(state, number)
        cadvisors.append(kubelet(data, number))
    for number in data.scaled(WORKLOADS):
        # One workload in seven is a cron job.
        workload = cron_job if number % 7 == 6 else deployment
        workload(state.part(namespace=f"team-{number % NAMESPACES}"), cadvisors, number)
    for number in range(NAMESPACES):
        namespace = state.part(namespace=f"team-{number}")
        namespace.constant("kube_namespace_status_phase", phase="Active")
        for resource in ("requests.cpu", "requests.memory", "limits.cpu", "limits.memory"):
            namespace.constant("kube_resourcequota", 100, resource=resource, type="hard")
            namespace.constant("kube_resourcequota", 40, resource=resource, type="used")
    api_servers(data)
    controllers(data)
    month_of_availability(data)


def node_name(number: int) -> str:
    return f"ip-10-0-1-{number}.eu-west-1.compute.internal"


def go_process(target: Target) -> None:
    target.constant("up")
    target.counter("process_cpu_seconds_total", 0.1, 0.01)
    target.gauge("process_resident_memory_bytes go_goroutines", 1e5)
    client = target.part(host="10.96.0.1:443")
    for verb in ("GET", "POST"):
        client.histogram("rest_client_request_duration_seconds", 1, BOUNDS, verb=verb)
        for code in ("200", "404", "500"):
            client.counter("rest_client_requests_total", 1 if code == "200" else 0.001, method=verb, code=code)


def node_exporter(data: Data, number: int) -> None:
    pod = {"namespace": "monitoring", "pod": f"node-exporter-{number}", "container": "kube-rbac-proxy", "endpoint": "https"}
    exporter = data.target(data.end - HISTORY, job="node-exporter", service="node-exporter", instance=node_name(number), **pod)
    exporter.constant("up node_uname_info node_exporter_build_info node_timex_sync_status")
    for cpu, mode in product(range(8), CPU_MODES):
        exporter.counter("node_cpu_seconds_total", 0.4 if mode == "idle" else 0.01, 0.01, cpu=str(cpu), mode=mode)
    for device, way in product(["lo", "eth0", *(f"eni{data.word(8)}" for _ in range(8))], ["receive", "transmit"]):
        exporter.counter(f"node_network_{way}_bytes_total node_network_{way}_packets_total", 1e4, device=device)
        exporter.constant(f"node_network_{way}_drop_total node_network_{way}_errs_total", 0, device=device)
    for device in ("nvme0n1", "nvme1n1"):
        exporter.counter("node_disk_io_time_seconds_total node_disk_io_time_weighted_seconds_total", 0.05, 0.001, device=device)
        exporter.counter("node_disk_read_bytes_total node_disk_written_bytes_total", 1e5, 512, device=device)
    for mount in ("/", "/boot", "/run", "/var/lib/kubelet"):
        filesystem = exporter.part(device="/dev/nvme0n1p1", fstype="xfs", mountpoint=mount)
        filesystem.constant("node_filesystem_size_bytes node_filesystem_files", 1e11)
        filesystem.constant("node_filesystem_readonly", 0)
        filesystem.gauge("node_filesystem_avail_bytes node_filesystem_files_free", 5e10, PAGE_BYTES)
    exporter.constant("node_memory_MemTotal_bytes node_filefd_maximum node_nf_conntrack_entries_limit", 32e9)
    for kind in ("MemAvailable", "MemFree", "Buffers", "Cached", "Slab"):
        exporter.gauge(f"node_memory_{kind}_bytes", 8e9, PAGE_BYTES)
    exporter.gauge("node_load1 node_load5 node_load15 node_filefd_allocated node_nf_conntrack_entries", 2, 0.01)
    exporter.counter("node_vmstat_pgmajfault node_netstat_Tcp_OutSegs node_netstat_Tcp_RetransSegs", 1)


def node_state(state: Target, number: int) -> None:
    node = state.part(node=node_name(number))
    node.constant("kube_pod_info", namespace="monitoring", pod=f"node-exporter-{number}", host_network="true")
    node.constant("kube_node_info")
    node.constant("kube_node_spec_unschedulable", 0)
    for resource, amount in (("cpu", 8), ("memory", 32e9), ("pods", 110)):
        node.constant("kube_node_status_allocatable kube_node_status_capacity", amount, resource=resource)
    for condition, status in product(["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"], ["true", "false", "unknown"]):
        holds = status == ("true" if condition == "Ready" else "false")
        node.constant("kube_node_status_condition", holds, condition=condition, status=status)


def kubelet(data: Data, number: int) -> Target:
    """Adds a kubelet's own series; returns its target for containers."""
    labels = {"job": "kubelet", "service": "kubelet", "endpoint": "https-metrics"}
    labels |= {"instance": f"10.0.1.{number}:10250", "node": node_name(number)}
    own = data.target(data.end - HISTORY, metrics_path="/metrics", namespace="kube-system", **labels)
    go_process(own)
    own.constant("kubelet_node_name kubelet_running_pods")
    for kind in ("pleg_relist_duration", "pleg_relist_interval", "pod_start_duration"):
        own.histogram(f"kubelet_{kind}_seconds", 1, BOUNDS)
    for kind, operation in product(["pod_worker", "cgroup_manager", "runtime_operations"], ["create", "sync", "update"]):
        own.histogram(f"kubelet_{kind}_duration_seconds", 0.1, BOUNDS, operation_type=operation)
    own.counter("kubelet_runtime_operations_total kubelet_runtime_operations_errors_total", 1, operation_type="sync")
    own.histogram("storage_operation_duration_seconds", 0.1, BOUNDS, operation_name="volume_mount", volume_plugin="csi")
    volume = own.part(namespace=f"team-{number % NAMESPACES}", persistentvolumeclaim=f"data-{number}")
    volume.constant("kubelet_volume_stats_capacity_bytes kubelet_volume_stats_inodes", 1e11)
    for kind in ("available_bytes", "used_bytes", "inodes_free", "inodes_used"):
        volume.gauge(f"kubelet_volume_stats_{kind}", 4e10)
    cadvisor = data.target(data.end - HISTORY, metrics_path="/metrics/cadvisor", **labels)
    cadvisor.constant("up")
    return cadvisor


def cron_job(state: Target, cadvisors: list[Target], number: int) -> None:
    """Adds a job that runs for six minutes, every quarter of an hour."""
    app = f"app-{number}"
    for start in range(state.start + number * 5000 % HOUR, state.data.end + CHURN_AHEAD, 15 * MINUTE):
        job = f"{app}-{start // MINUTE}"
        state.part(start, start + 45 * MINUTE).constant("kube_job_owner", job_name=job, owner_kind="CronJob", owner_name=app)
        pod(state.part(start, start + 6 * MINUTE), cadvisors, ("Job", job), [app])


def deployment(state: Target, cadvisors: list[Target], number: int) -> None:
    """Adds three pods that are replaced every six hours on average. Every other deployment has a sidecar."""
    data, app = state.data, f"app-{number}"
    for kind in ("spec_replicas", "status_replicas_available", "status_replicas_updated"):
        state.constant(f"kube_deployment_{kind}", 3, deployment=app)
    state.constant("kube_deployment_metadata_generation kube_deployment_status_observed_generation", 3, deployment=app)
    for start, end in data.lives(state.start, data.end + CHURN_AHEAD, 6 * HOUR):
        replica_set = f"{app}-{data.word(10)}"
        state.part(start).constant("kube_replicaset_owner", replicaset=replica_set, owner_kind="Deployment", owner_name=app)
        for _ in range(3):
            name = pod(state.part(start, end), cadvisors, ("ReplicaSet", replica_set), [app, "proxy"][: 1 + number % 2])
            if app == data.variables["workload"] and start < data.end:
                data.variables["pod"] = name


def pod(state: Target, cadvisors: list[Target], owner: tuple[str, str], containers: list[str]) -> str:
    """Adds a pod that lives as long as `state`; returns its name."""
    data = state.data
    owner_kind, owner_name = owner
    name, uid = f"{owner_name}-{data.word(5)}", data.hex(32)
    state = state.part(pod=name, uid=uid)
    cadvisor = data.random.choice(cadvisors).part(state.start, state.end, pod=name, namespace=state.labels["namespace"])
    placed = state.part(node=cadvisor.labels["node"])
    ip = f"10.2.{data.random.randrange(256)}.{data.random.randrange(256)}"
    placed.constant("kube_pod_info", host_network="false", created_by_kind=owner_kind, created_by_name=owner_name, pod_ip=ip)
    state.constant("kube_pod_owner", owner_kind=owner_kind, owner_name=owner_name, owner_is_controller="true")
    for phase in ("Pending", "Running", "Succeeded", "Failed", "Unknown"):
        state.constant("kube_pod_status_phase", phase == "Running", phase=phase)
    for condition in ("true", "false", "unknown"):
        state.constant("kube_pod_status_ready", condition == "true", condition=condition)
    sandbox = container(cadvisor, uid, "").part(interface="eth0")
    for way in ("receive", "transmit"):
        sandbox.counter(f"container_network_{way}_bytes_total container_network_{way}_packets_total", 1e3)
        sandbox.constant(f"container_network_{way}_packets_dropped_total", 0)
    for container_name in containers:
        own = container(cadvisor, uid, container_name)
        own.counter("container_cpu_cfs_periods_total", 5)
        own.counter("container_cpu_cfs_throttled_periods_total", 0.05)
        for way in ("reads", "writes"):
            own.counter(f"container_fs_{way}_total container_fs_{way}_bytes_total", 0.1, device="/dev/nvme0n1")
        for resource, amount in (("cpu", 0.25), ("memory", 5e8)):
            names = "kube_pod_container_resource_requests kube_pod_container_resource_limits"
            placed.constant(names, amount, container=container_name, resource=resource)
    return name


def container(cadvisor: Target, pod_uid: str, name: str) -> Target:
    """Adds what all containers have. The pod's sandbox has no name."""
    identity = cadvisor.data.hex(64)
    cgroup = f"/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod{pod_uid}.slice/cri-containerd-{identity}.scope"
    own = cadvisor.part(container=name, name=identity, id=cgroup, image=f"images/{name or 'pause'}:1.4")
    own.counter("container_cpu_usage_seconds_total", 0.05, 1e-6, cpu="total")
    own.gauge("container_memory_working_set_bytes container_memory_rss container_memory_cache", 2e8, PAGE_BYTES)
    own.constant("container_memory_swap", 0)
    return own


def api_servers(data: Data, histogram: str = "apiserver_request_sli_duration_seconds", bounds: list[float] = SLI_BOUNDS) -> None:
    """Adds two API servers, with three days of requests."""
    labels = {"job": "apiserver", "component": "apiserver", "namespace": "default", "service": "kubernetes", "endpoint": "https"}
    for number in range(2):
        server = data.target(data.end - 3 * DAY - HOUR, instance=f"10.0.0.{number}:443", **labels)
        go_process(server.part(data.end - HISTORY))
        for resource, verb in product(data.scaled(API_RESOURCES), VERBS):
            scope = SCOPES[1 + resource % 2] if verb == "LIST" else "resource"
            call = server.part(
                resource=f"resource{resource}s", group=f"group{resource % 8}.k8s.io", version="v1", verb=verb, scope=scope
            )
            rate = 2 if resource < 5 else 0.01
            call.histogram(histogram, rate, bounds)
            for code in ["200", "404", "500"][: 1 + resource % 3]:
                call.counter("apiserver_request_total", rate if code == "200" else rate / 1000, code=code)


def controllers(data: Data) -> None:
    targets = {}
    for job, port in (("kube-controller-manager", 10257), ("kube-scheduler", 10259), ("kube-proxy", 10249)):
        targets[job] = data.target(data.end - HISTORY, job=job, service=job, instance=f"10.0.0.1:{port}", namespace="kube-system")
        go_process(targets[job])
    for number in range(30):
        queue = targets["kube-controller-manager"].part(name=f"queue{number}")
        queue.counter("workqueue_adds_total", 1)
        queue.histogram("workqueue_queue_duration_seconds", 1, BOUNDS)
    for kind in ("scheduling_attempt", "scheduling_algorithm", "pod_scheduling_sli"):
        targets["kube-scheduler"].histogram(f"scheduler_{kind}_duration_seconds", 0.1, BOUNDS)


def month_of_availability(data: Data) -> None:
    """Adds the results of the two rules that others read over 30 days."""
    recorded = data.target(data.end - 30 * DAY, 3 * MINUTE).part(0, data.end - 6 * MINUTE)
    for verb in VERBS:
        for code in ("200", "404", "500"):
            recorded.gauge(
                "code_verb:apiserver_request_total:increase1h", 1e4 if code == "200" else 1, 1e-9, code=code, verb=verb
            )
        for scope, bound in product(SCOPES, [*(str(float(bound)) for bound in SLI_BOUNDS), "+Inf"]):
            name = "cluster_verb_scope_le:apiserver_request_sli_duration_seconds_bucket:increase1h"
            recorded.gauge(name, 1e4, 1e-9, verb=verb, scope=scope, le=bound)
