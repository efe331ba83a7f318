"""Searches and comparisons with a trace give each region its own figures."""


from concur import Raft
from concur.score.setting import setting
from concur.search.failures import noise_tasks
from concur.search.space import Deployment
from tests.search.helpers import fit


def trace(folder, rows, gap_s):
    """Write a trace in which Tokyo sends most of the early requests, and Virginia the rest."""
    lines = (
        f"{i * gap_s:.3f},{'tokyo' if i % 5 and i < rows / 3 else 'virginia'},"
        + ("get,k," if i % 3 else "put,k,8")
        for i in range(rows)
    )
    (folder / "ops.csv").write_text("\n".join(["time_s,region,f,key,value_bytes", *lines]))
    return folder / "ops.csv"


def test_the_clients_of_a_task_follow_its_cut_trace(tmp_path):
    given = setting(network="wan-3", workload=trace(tmp_path, 60, 0.5), clients=6)
    for task in noise_tasks(Deployment("raft", Raft(), given.network.regions, (), 0, 2), given, 0):
        assert task.placement.clients == task.setting.region_of_clients()
        assert task.placement.clients != given.region_of_clients()


def test_a_regional_bound_is_judged_and_shown_with_the_figure_of_the_full_runs(tmp_path):
    conditions = {"workload": trace(tmp_path, 18, 0.05), "seconds": None}
    search = fit(
        ["raft:reads=lease,election_timeout_s=[0.5,0.6]"],
        conditions | {"replica_regions": "virginia"},
        require=["write_latency_ms_p50@virginia<20", "read_latency_ms_p50@tokyo>100"],
        placements=1,
        seeds=0,
    )
    read_ms = search.best_.row.latency_ms_by_region["tokyo"]["read_p50"]
    assert f"@tokyo>100: {read_ms:.0f} ms without a loss" in search.recommendation()
