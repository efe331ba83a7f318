"""NumPy numbers and data frames as arguments, and files that leave things out."""

import pickle

import pytest

from concur import ProtocolSearch, Raft
from concur.errors import BadInput, InputWarning
from concur.simulate.networks import network
from concur.workloads import workload

np = pytest.importorskip("numpy")
pytestmark = pytest.mark.filterwarnings("ignore::concur.errors.InputWarning")


def test_numpy_numbers_become_plain_parameters():
    raft = Raft(batch_max=np.int64(8), election_timeout_s=np.array([1.0, 2.0]))
    raft.set_params(heartbeat_s=np.float32(0.07)).validate(3)
    assert repr(raft) == repr(Raft(batch_max=8, election_timeout_s=(1.0, 2.0), heartbeat_s=0.07))
    load = workload("ycsb-a", keys=np.int32(9), rate=np.float64(2))
    assert repr(load) == repr(workload("ycsb-a", keys=9, rate=2.0))


@pytest.mark.parametrize("library", ["pandas", "polars"])
def test_a_data_frame_is_a_network_or_a_trace(library):
    frame = pytest.importorskip(library).DataFrame
    pairs = frame({"from": ["a"], "to": ["b"], "rtt_ms": [40.0]})
    assert network(pairs).one_way_ns[0][1] == 20_000_000
    requests = {"time_s": [0.0, 0.5], "f": ["put", "get"], "key": ["k", "k"], "value": ["v", None]}
    trace = pickle.loads(pickle.dumps(workload(frame(requests), speed=2)))
    assert (trace.operations(), trace.duration_s()) == (2, 0.25)
    assert trace.recording().rows[0].value == "v"


def test_the_index_of_a_frame_names_the_rows():
    frame = pytest.importorskip("pandas").DataFrame
    matrix = frame([[30, 0], [0, 40]], index=["b", "a"], columns=["a", "b"])
    assert [row[1 - at] for at, row in enumerate(network(matrix).one_way_ns)] == [2e7, 1.5e7]


def test_fit_uses_its_replica_count_and_numpy_grids():
    search = ProtocolSearch(
        [Raft()], {"batch_max": np.array([8])}, placements=np.int8(1), n_jobs=np.int64(1), seeds=0
    )
    search.fit(workload="ycsb-b:rate_total=50", seconds=np.float32(0.5), clients=1, replicas=7)
    assert len(search.best_.deployment.regions) == 7
    assert type(search.best_params_["batch_max"]) is int
    with pytest.raises(BadInput, match="5 in fit but 3"):
        ProtocolSearch(replicas=3).fit(replicas=5)


def test_a_log_without_values_writes_a_default_size(tmp_path):
    (path := tmp_path / "log.csv").write_text("Op,Key\nPUT,a\nGET,a\n")
    with pytest.warns(InputWarning, match="no values; writing 16 bytes"):
        trace = workload(path)
    assert len(trace.recording().command(0, trace.machine()).value) == 16


def test_the_core_workload_has_a_short_name(tmp_path):
    (path := tmp_path / "workloadb").write_text("workload=core\nrecordcount=70\n")
    assert workload(path).keys == 70


def test_reordered_rows_are_matched_by_their_index_or_refused():
    frame = pytest.importorskip("pandas").DataFrame
    cells = [[0, 50, 60], [50, 0, 20], [60, 20, 0]]
    numbered = frame(cells, index=[10, 20, 30], columns=["10", "20", "30"])
    assert network(numbered.iloc[[2, 0, 1]]) == network(numbered)
    with pytest.raises(BadInput, match="reordered and have no names"):
        network(frame(cells, columns=list("abc")).iloc[[2, 0, 1]])
    pairs = frame({"from": [1, 1, 2], "to": [2, 3, 3], "rtt": [50, 60, 20]}).sort_values("rtt")
    assert network(pairs, regions="1+2+3").one_way_ns == network(numbered).one_way_ns


def test_a_trace_keeps_the_times_of_its_index_and_its_integers():
    pd = pytest.importorskip("pandas")
    requests = {"f": ["put", "get", "put"], "key": [7, 7, 7], "value": [1, None, 2.5]}
    offsets = pd.to_timedelta([0, 0.5, 9], unit="s")
    for index in (offsets, pd.Timestamp("2020-01-01") + offsets):
        frame = pd.DataFrame(requests, index=index)
        assert workload(frame).duration_s() == 9
        assert [row.value for row in workload(frame).recording().rows] == ["1", None, "2.5"]
        assert workload(frame.assign(time_s=[0, 1, 2])).duration_s() == 2
