"""A bad certificate shows in the status of the site that has it, and of the site that meets it."""

import trustme

from tests.honu.sites import ANY_PORT
from tests.polling import until


def test_the_problem_says_whose_certificate_failed_until_it_is_renewed(open_db, tmp_path):
    ours = trustme.CA()

    def issue(name, issuer):
        files = [tmp_path / f"{name}.{kind}" for kind in ("pem", "key", "ca")]
        issued = issuer.issue_cert(name)
        blobs = issued.cert_chain_pems[0], issued.private_key_pem, ours.cert_pem
        for blob, file in zip(blobs, files, strict=True):
            blob.write_to_path(file)
        return files

    def open_site(name, issuer, *peers):
        files, addresses = issue(name, issuer), [each.address for each in peers]
        return open_db(name, durable=True, listen=ANY_PORT, peers=addresses, tls=files)

    foreign = open_site("foreign", trustme.CA(), open_site("paris", ours))
    tokyo = open_site("tokyo", ours, foreign)
    for db, words in ((foreign, "rejected the local certificate"), (tokyo, "peer's certificate")):
        assert words in until(lambda db=db: db.status().peers[0].problem)
    tokyo.put("k", b"v")
    issue("foreign", ours)
    until(lambda: foreign.get("k") == b"v" and not foreign.status().peers[0].problem)
