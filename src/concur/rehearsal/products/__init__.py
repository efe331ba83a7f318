"""Run the real product behind a profile on loopback, and send it a workload's commands."""

from concur._internal.extras import failed_extra
from concur.errors import BadInput
from concur.parts.profile import Profile
from concur.protocols.etcd import Etcd
from concur.protocols.zookeeper import ZooKeeper
from concur.rehearsal.products.base import Product
from concur.rehearsal.products.zookeeper import RealZooKeeper
from concur.workloads import Workload


def product_of(profile: Profile, workload: Workload) -> type[Product]:
    """Return the class that runs a profile's product.

    Raises BadInput unless that is installed, and the commands of `workload` can be sent to it.
    """
    kind: type[Product] = RealZooKeeper
    if isinstance(profile, Etcd):
        try:
            from concur.rehearsal.products.etcd import RealEtcd
        except ImportError as error:
            raise BadInput(f"rehearsing etcd: {failed_extra(error, 'etcd')}") from None
        kind = RealEtcd
    elif not isinstance(profile, ZooKeeper):
        raise BadInput(f"{profile.label}: cannot be rehearsed, expected etcd or zookeeper")
    if others := sorted(c.__name__ for c in workload.command_types() if c not in kind.commands):
        raise BadInput(
            f"workload {workload.name}: {others[0]} of the {workload.machine().name} machine "
            f"cannot be rehearsed on {profile.label}, expected a key-value workload such as ycsb-a"
        )
    kind.command()
    return kind
