"""Warm blob storage: from three copies to Reed-Solomon and XOR across regions

Photos are read often when they are new, and rarely afterwards, so three copies soon waste space.
f4 locks a full volume of blobs, and later codes it as a stripe of 10 data and 4 parity blocks on 14
racks of one region. A third region stores the XOR of two such volumes, coded alike. That takes
3 * 1.4 / 2 = 2.1 times the data.

Here each region is a Honu site on loopback. All sites replicate the keys below `hot/` and `index/`,
and only one holds those below its own name. A volume's hot copies are deleted only when all its
stripes are stored and every site has its index.

Claim: a stripe survives any four lost blocks without help from other regions, and a corrupt block
counts as lost. Every blob survives the loss of a region, also if the migration crashes at any step.
In the end the sites' keys and values take less than 2.2 times the data.

Source: Muralidhar et al., "f4: Facebook's Warm BLOB Storage System", OSDI 2014.

Left out: rebuilding lost blocks, deletion by destroying a blob's key, and reading only a blob's
byte range. A rack is a key prefix, and the one process calls every site directly. Hot data has one
copy in each region, without RAID, so it starts at 3.0 where f4 starts at 3.6.
"""

import argparse
import itertools
import logging
import random
import shutil
import sys
import tempfile
import zlib
from collections.abc import Collection, Iterator
from contextlib import ExitStack
from pathlib import Path

import msgspec

from concur import honu

try:
    from pyeclib.ec_iface import ECDriver
except ModuleNotFoundError:
    sys.exit("error: pyeclib is missing; install Concur's extra: pip install '.[examples]'")

REGIONS = ("east", "west", "north")
DATA, PARITY, RACKS = 10, 4, 14
VOLUMES = 6
VOLUME_BYTES = 100_000
FACTOR_MAX = 2.2
CODE = ECDriver(k=DATA, m=PARITY, ec_type="isa_l_rs_cauchy")


class ClaimFailed(Exception):
    """The example's own check has failed."""


class Stripe(msgspec.Struct, array_like=True):
    name: str
    region: str
    checksums: list[int]

    def key(self, block: int) -> str:
        rack = (zlib.crc32(self.name.encode()) + block) % RACKS
        return f"{self.region}/{rack}/{self.name}/{block}"


class Index(msgspec.Struct, array_like=True):
    offsets: list[int]  # blob n lies between offsets n and n + 1
    stripe: Stripe
    partner: Stripe
    xor: Stripe


def xor(left: bytes, right: bytes) -> bytes:
    return (int.from_bytes(left) ^ int.from_bytes(right)).to_bytes(len(left))


class BlobStore:
    """Three sites. A blob's id is its volume and its number in that volume."""

    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.sites: dict[str, honu.Database] = {}
        for region in REGIONS:
            site = honu.open(
                folder / region,
                name=region,
                prefixes=["hot/", "index/", f"{region}/"],
                retention="one",  # a deleted hot copy leaves no old version behind
                listen="127.0.0.1:0",
                interval_s=600,  # the fault: nothing replicates unless `replicate` asks
                peers=[other.address for other in self.sites.values()],
            )
            self.sites[region] = stack.enter_context(site)
        self.home = self.sites[REGIONS[0]]  # takes all writes of replicated keys
        self.replicate()

    def replicate(self) -> None:
        self.home.wait_for_peers(*(s.address for s in self.sites.values() if s is not self.home))

    def add_volume(self, volume: int, blobs: list[bytes]) -> None:
        self.home.batch({f"hot/{volume}/{number:04}": blob for number, blob in enumerate(blobs)})
        self.replicate()

    def write_stripe(self, name: str, region: str, data: bytes) -> Stripe:
        blocks = CODE.encode(data)
        stripe = Stripe(name, region, [zlib.crc32(block) for block in blocks])
        self.sites[region].batch({stripe.key(n): block for n, block in enumerate(blocks)})
        return stripe

    def cool(self, pair: int) -> Iterator[str]:
        """Move two volumes to warm storage, and yield after each step. A rerun is harmless."""
        volumes = 2 * pair, 2 * pair + 1
        hot = [dict(self.home.iter(f"hot/{volume}/")) for volume in volumes]
        if not any(hot):
            self.replicate()
            return
        size = max(sum(map(len, blobs.values())) for blobs in hot)
        data = [b"".join(blobs.values()).ljust(size, b"\0") for blobs in hot]
        regions = [REGIONS[(pair + shift) % 3] for shift in (0, 1, 2)]
        names, stripes = [*map(str, volumes), f"xor{pair}"], []
        for name, region, content in zip(names, regions, [*data, xor(*data)], strict=True):
            stripes.append(self.write_stripe(name, region, content))
            yield f"writing stripe {name}"
        for side, volume in enumerate(volumes):
            offsets = [0, *itertools.accumulate(map(len, hot[side].values()))]
            index = Index(offsets, stripes[side], stripes[1 - side], stripes[2])
            self.home.put(f"index/{volume}", msgspec.msgpack.encode(index))
            yield f"writing index {volume}"
        self.replicate()  # otherwise a site could receive the deletes before the indexes
        yield "replicating the indexes"
        self.home.batch(dict.fromkeys([*hot[0], *hot[1]]))
        yield "deleting the hot copies"
        self.replicate()

    def read_stripe(self, stripe: Stripe, down: Collection[str]) -> bytes | None:
        """Decode `stripe` from any ten good blocks outside the key prefixes in `down`."""
        blocks = []
        for number, checksum in enumerate(stripe.checksums):
            if not (key := stripe.key(number)).startswith(tuple(down)):
                block = self.sites[stripe.region].get(key)
                if block is not None and zlib.crc32(block) == checksum:
                    blocks.append(block)
            if len(blocks) == DATA:
                return bytes(CODE.decode(blocks))
        return None

    def read_volume(self, volume: int, down: Collection[str] = ()) -> list[bytes] | None:
        """Return the blobs of `volume`, or None if too much of it is in `down`."""
        site = next(site for region, site in self.sites.items() if f"{region}/" not in down)
        hot = [blob for _, blob in site.iter(f"hot/{volume}/")]
        if (stored := site.get(f"index/{volume}")) is None:
            return hot  # complete, because no copy is deleted before the index is here
        index = msgspec.msgpack.decode(stored, type=Index)
        if (data := self.read_stripe(index.stripe, down)) is None:
            partner, both = self.read_stripe(index.partner, down), self.read_stripe(index.xor, down)
            if partner is None or both is None:
                return None
            data = xor(partner, both)
        return [data[start:end] for start, end in itertools.pairwise(index.offsets)]

    def stored_bytes(self) -> int:
        return sum(len(k) + len(v) for site in self.sites.values() for k, v in site.iter())


def make_volume(rng: random.Random) -> list[bytes]:
    blobs: list[bytes] = []
    while sum(map(len, blobs)) < VOLUME_BYTES:
        blobs.append(rng.randbytes(rng.randint(1000, 5000)))
    return blobs


def demonstrate(seed: int, folder: Path, stack: ExitStack) -> list[str]:
    """Cool all volumes, destroy racks and a region, check the claim, and return the report."""
    rng, store = random.Random(seed), BlobStore(folder, stack)
    volumes = [make_volume(rng) for _ in range(VOLUMES)]
    size = sum(len(blob) for blobs in volumes for blob in blobs)

    def check(when: str, down: Collection[str], numbers: Collection[int] = range(VOLUMES)) -> None:
        for volume in numbers:
            if store.read_volume(volume, down) != volumes[volume]:
                raise ClaimFailed(f"volume {volume} is lost or wrong {when}")

    for volume, blobs in enumerate(volumes):
        store.add_volume(volume, blobs)
    stored, crashes = [store.stored_bytes()], 0
    for pair in range(VOLUMES // 2):
        # Each attempt starts over, and crashes one step later than the last.
        for steps in itertools.count(1):
            if len(done := list(itertools.islice(store.cool(pair), steps))) < steps:
                break
            crashes += 1
            # Replication keeps no order between keys, so let the deletes overtake all other writes.
            for site in store.sites.values():
                site.batch({key: None for key, _ in site.iter("hot/") if not store.home.get(key)})
            for region in REGIONS:
                when = f"without {region}, after a crash that follows {done[-1]}"
                check(when, [f"{region}/"], (2 * pair, 2 * pair + 1))
        stored.append(store.stored_bytes())
    if stored[-1] >= FACTOR_MAX * size:
        raise ClaimFailed(f"warm storage takes {stored[-1] / size:.2f} times the data")
    for region in REGIONS:
        check(f"without {region}", [f"{region}/"])

    volume = rng.randrange(VOLUMES)
    stripe = msgspec.msgpack.decode(store.home.get(f"index/{volume}") or b"", type=Index).stripe
    others = [region for region in REGIONS if region != stripe.region]
    losses = list(itertools.combinations(range(RACKS), PARITY))
    for racks in losses:
        down = [f"{stripe.region}/{rack}/" for rack in racks] + [f"{other}/" for other in others]
        check(f"without racks {racks} of {stripe.region}", down, [volume])

    # Now destroy data for good: one byte of a block, three racks in every region, and a region.
    site, key = store.sites[stripe.region], stripe.key(rng.randrange(DATA))
    site.update(key, lambda block: block and block[:500] + bytes([block[500] ^ 1]) + block[501:])
    check("with a corrupt block", [])
    for region, site in store.sites.items():
        for rack in rng.sample(range(RACKS), PARITY - 1):
            site.batch(dict.fromkeys(key for key, _ in site.iter(f"{region}/{rack}/")))
    store.sites[lost := rng.choice(others)].close()
    shutil.rmtree(folder / lost)
    check(f"after racks and {lost} were destroyed", [f"{lost}/"])
    return [
        f"All {sum(map(len, volumes))} blobs survived {crashes} crashes of the migration, and then "
        f"the loss of {lost},\nthree racks in each other region and a corrupt block together.",
        f"Volume {volume} survived all {len(losses):,} losses of four racks, within its region.\n",
        "warm volumes  stored kB  times the data",
        *(f"{2 * n:7} of {VOLUMES}{s / 1000:11.0f}{s / size:16.2f}" for n, s in enumerate(stored)),
    ]


def main(argv: list[str] | None = None) -> int:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--seed", type=int, default=0, help="the seed of the run (default: 0)")
    seed = parser.parse_args(argv).seed
    logging.getLogger("concur.honu").setLevel(logging.ERROR)  # the lost region is no surprise
    try:
        with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
            print("\n".join(demonstrate(seed, Path(folder), stack)))
    except ClaimFailed as error:
        print(f"FAILED: {error}")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
