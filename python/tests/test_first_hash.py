"""A hash is only signed once the sidecar knows the hotkey's balance."""

from concurrent.futures import ThreadPoolExecutor, wait

from mycelium._pod_keypair import PodKeypair
from processes import DEADLINE_S, Devchain, SidecarProcess, network_config

EMPTY_ACCOUNT = "0x" + "77" * 32


def test_first_hash_waits_for_the_endpoint(tmp_path_factory):
    with Devchain(tmp_path_factory.mktemp("chain")) as chain, ThreadPoolExecutor() as threads:
        chain.stop()
        with SidecarProcess(tmp_path_factory.mktemp("pod"), network_config(chain.url), hotkey=EMPTY_ACCOUNT) as sidecar:
            keypair, digest = PodKeypair(str(sidecar.socket)), bytes(range(32))
            signature = threads.submit(keypair.sign, digest)
            assert wait([signature], timeout=2).not_done, signature.exception()
            chain.start()
            assert keypair.verify(digest, signature.result(DEADLINE_S))
