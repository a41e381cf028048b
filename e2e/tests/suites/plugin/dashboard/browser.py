"""Uses the dashboard in Chromium: `browser.py SCENARIO NAMESPACE`. `dashboard.rs` starts it."""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http import HTTPStatus
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from playwright.sync_api import Page, Route, expect, sync_playwright

PATIENCE_MS = 120_000
HOSTILE = '<img src=x onerror="window.hacked=1"></p><script>window.hacked=1</script>&amp;'
VAL_1 = "quickstart/validator/val-1"


def kubectl(*args: str, text: str = "") -> str:
    return subprocess.run(["kubectl", *args], input=text, stdout=subprocess.PIPE, text=True, check=True).stdout


def create(namespace: str, *items: dict[str, Any]) -> None:
    kubectl("create", "-n", namespace, "-f-", text=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))


def script(path: Path, body: str) -> str:
    path.write_text(f"#!/bin/sh\n{body}\n")
    path.chmod(0o700)
    return str(path)


@contextmanager
def dashboard(*args: str, **variables: str) -> Iterator[str]:
    """Run the dashboard until Ctrl-C, and yield its address."""
    command = ["kubectl-mycelium", "dashboard", *args]
    with subprocess.Popen(command, env=os.environ | variables, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout
            yield process.stdout.readline().strip()
        finally:
            process.send_signal(signal.SIGINT)
    assert process.returncode == 0


def get(address: str, path: str, method: str = "GET", **headers: str) -> tuple[int, str]:
    with closing(HTTPConnection(urlsplit(address).netloc)) as connection:
        connection.request(method, path, headers=headers)
        response = connection.getresponse()
        return response.status, response.read().decode()


def bearer(address: str) -> str:
    return "Bearer " + address.partition("#token=")[2]


def link(address: str, path: str) -> str:
    return f"{address.partition('#')[0]}#/{path}"


def fits_a_phone(page: Page) -> None:
    page.set_viewport_size({"width": 360, "height": 700})
    expect(page.locator(".columns")).to_have_count(0)
    assert page.evaluate("document.documentElement.scrollWidth <= document.documentElement.clientWidth")
    page.set_viewport_size({"width": 1280, "height": 700})


def names_have_one_line(page: Page) -> None:
    page.set_viewport_size({"width": 1366, "height": 700})
    heights = page.locator("tbody a").evaluate_all("links => links.map(link => link.offsetHeight)")
    assert len(set(heights)) == 1, heights


def survives_an_old_link(page: Page, address: str) -> None:
    # A link from an earlier run must not replace the valid token.
    page.goto(address.partition("#")[0] + "#token=" + 32 * "0")
    with page.expect_response(lambda response: "/data/" in response.url and response.ok):
        page.reload()


def filters_by_subnet(page: Page) -> None:
    for words in ["subnet 2", "SN2", "2"]:
        page.get_by_label("Filter").fill(words)
        expect(page.locator("tbody a")).to_have_text(["val-sn2", "miner-sn2"])
    expect(page.locator("main")).to_contain_text("Matching the filter: ")
    page.get_by_label("Filter").clear()
    page.get_by_label("Filter").blur()


def shows_the_group(page: Page) -> None:
    expect(page.locator("#group tbody a")).to_contain_text(["val-1"])
    expect(page.locator("#group tbody tr")).to_have_count(3)
    expect(page.locator("#group tbody")).to_contain_text("leader")
    expect(page.locator("#group th")).to_contain_text(["Tier", "Stake", "Reason"])
    expect(page.locator("#group tbody tr")).to_contain_text(3 * [re.compile(r"\d,\d{3}")])
    expect(page.locator("#group tbody small")).to_have_text(3 * [re.compile(r"\w+ \w+")])


def validator(page: Page, _namespace: str, folder: Path) -> None:
    """A validator of the quickstart, with a kubectl that records its calls and can lose the cluster."""
    calls, flags = folder / "calls", folder / "flags"
    flags.touch()
    recorder = script(folder / "recorder", f'echo "$*" >>{calls}; exec kubectl $(cat {flags}) "$@"')
    started = time.monotonic()
    with dashboard("-n", "quickstart", "--no-browser", KUBECTL_PATH=recorder) as address:
        page.goto(address)
        expect(page.get_by_role("heading")).to_have_text(re.compile(r"\d+ validators and \d+ miners on 3 subnets"))
        assert "token" not in page.url
        assert " exec " not in calls.read_text()
        expect(page.locator("tr", has_text="miner-sn2")).to_contain_text("not counted")
        fits_a_phone(page)

        survives_an_old_link(page, address)
        filters_by_subnet(page)

        page.keyboard.press("/")
        page.keyboard.type("val-1")
        expect(page.locator("tbody tr")).to_have_count(1)
        page.keyboard.press("Tab")
        page.keyboard.press("Enter")
        expect(page.get_by_role("heading", name="val-1")).to_be_focused()
        expect(page.locator("#timeline")).to_contain_text("Weights revealed")
        shows_the_group(page)
        # The second miner of the quickstart answers half of the questions.
        miners = [r"UID 3: weight 6\d.*, consensus 6\d", r"UID 4: weight 3\d.*, consensus 3\d"]
        expect(page.locator("#weights .miner title")).to_have_text([re.compile(miner) for miner in miners])
        expect(page.locator("#week .series.vtrust")).to_have_attribute("d", re.compile("L"))
        expect(page.locator("#week .epoch title").last).to_contain_text(re.compile(r"\d alpha a day, vtrust \d"))
        expect(page.locator("#log pre")).to_contain_text("weights")
        expect(page.locator("#log code")).to_contain_text("kubectl mycelium logs validator/val-1")
        expect(page.get_by_role("link", name="All validators")).to_have_attribute("href", "#/?filter=val-1")
        expect(page.locator(".facts")).to_contain_text(re.compile(r"CPU\d+%Memory\d+ MiB"))
        fits_a_phone(page)

        # Many tabs cost no more than one, and the other nodes cost nothing.
        for _ in range(10):
            assert get(address, f"/data/{VAL_1}", Authorization=bearer(address))[0] == HTTPStatus.OK
        log = calls.read_text()
        seconds = time.monotonic() - started
        assert set(re.findall(r" exec (?:pod/)?(\S+)", log)) == {"validator-val-1"}, log
        for call, interval in [("sidecar weights", 60), ("sidecar submissions", 12), (" events ", 12)]:
            assert 1 <= log.count(call) <= 1 + seconds / interval, log
        assert log.count("validators.") <= 2 + seconds / 4, log

        # This port belongs to the test, and refuses connections.
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            flags.write_text(f"--server=https://127.0.0.1:{closed.getsockname()[1]}")
            expect(page.get_by_role("alert")).to_contain_text("The cluster cannot be read. This is the last known")
            expect(page.locator("#weights .miner")).to_have_count(2)
            flags.write_text("")
            expect(page.get_by_role("alert")).to_be_empty()
    expect(page.get_by_role("alert")).to_contain_text("The dashboard is not responding")


def access(page: Page, namespace: str, folder: Path) -> None:
    """A user who may only list nodes, and requests that lack the token."""
    # Kubernetes deletes these objects with the namespace.
    uid = kubectl("get", "namespace", namespace, "-o=jsonpath={.metadata.uid}")
    owner = {"apiVersion": "v1", "kind": "Namespace", "name": namespace, "uid": uid}
    rbac = {"apiVersion": "rbac.authorization.k8s.io/v1", "metadata": {"name": namespace, "ownerReferences": [owner]}}
    rule = {"apiGroups": ["mycelium.network"], "resources": ["validators", "miners"], "verbs": ["list"]}
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": namespace}
    binding = {"roleRef": role, "subjects": [{"kind": "User", "name": namespace}]}
    create(namespace, rbac | {"kind": "ClusterRole", "rules": [rule]}, rbac | {"kind": "ClusterRoleBinding"} | binding)

    opened = folder / "opened"
    browser = script(folder / "browser", f'printf %s "$*" >{opened}.new && mv {opened}.new {opened}')
    with dashboard("-A", "--as", namespace, BROWSER=browser) as address:
        assert re.fullmatch(r"http://127\.0\.0\.1:\d+/#token=[0-9a-f]{32}", address)
        token = bearer(address)
        assert get(address, "/data/")[0] == HTTPStatus.UNAUTHORIZED
        for wrong in ["Bearer ", token[:-1], token[:-1] + "x", token + "0"]:
            assert get(address, f"/data/{VAL_1}", Authorization=wrong)[0] == HTTPStatus.UNAUTHORIZED
        for path in ["/", "/data/"]:
            assert get(address, path, Authorization=token, Host="site.example")[0] == HTTPStatus.FORBIDDEN
        assert get(address, "/data/", "POST", Authorization=token)[0] == HTTPStatus.METHOD_NOT_ALLOWED

        response = page.goto(link(address, VAL_1))
        assert response
        assert "default-src 'none'" in response.headers["content-security-policy"]
        expect(page.get_by_role("alert")).to_contain_text("no valid token")
        expect(page.locator("main")).to_be_empty()

        # The browser's only argument is a private file. It leads to the page, and the first tab then works too.
        deadline = time.monotonic() + PATIENCE_MS / 1000
        while not opened.exists() and time.monotonic() < deadline:
            time.sleep(0.1)
        redirect = Path(opened.read_text())
        assert redirect.stat().st_mode & 0o077 == 0
        tab = page.context.new_page()
        tab.goto(redirect.as_uri(), wait_until="commit")
        expect(tab.locator("tr", has_text="val-sn2")).to_contain_text("validator in quickstart")
        tab.close()
        expect(page.locator("#weights")).to_contain_text(re.compile("The weights cannot be read.*forbidden"))
        expect(page.locator("#timeline")).to_contain_text(re.compile("The Events cannot be read.*forbidden"))
        expect(page.locator("#log")).to_contain_text(re.compile("The logs cannot be read.*forbidden", re.I))
        expect(page.locator("#group")).to_contain_text("Leader: val-")
        # The spec can hold secrets.
        assert "validator.py" not in get(address, f"/data/{VAL_1}", Authorization=token)[1]

        second = ["kubectl-mycelium", "dashboard", "--no-browser", f"--port={urlsplit(address).port}"]
        refused = subprocess.run(second, capture_output=True, text=True, check=False)
        assert (refused.returncode, "choose another --port" in refused.stderr) == (1, True), refused
    assert not redirect.exists()


def miner(page: Page, namespace: str, _folder: Path) -> None:
    """A miner behind the gate that nobody has asked yet, and that a new registration will soon replace."""
    with dashboard("-n", namespace, "--no-browser") as address:
        page.goto(address)
        expect(page.locator("tbody tr")).to_contain_text(re.compile(r"not yet.*[01] registration"))
        page.get_by_role("link", name="miner", exact=True).click()
        expect(page.locator(".facts")).to_contain_text(re.compile(r"Answerednot yet.*UID safe[01] registration"))
        expect(page.locator("#requests th")).to_contain_text(["Result", "Hour", "Day"])
        expect(page.locator("#timeline")).to_contain_text(re.compile(r"Crashed.*main.*exit code 3"))
        expect(page.locator("main")).to_contain_text("on the subnet will deregister this hotkey")
        fits_a_phone(page)


def idle_validator(name: str) -> dict[str, Any]:
    """It is paused and gets no pod."""
    template = {"spec": {"containers": [{"name": "validator", "image": "none"}]}}
    spec = {"paused": True, "networkRef": {"name": "none"}, "hotkeySecretRef": {"name": "none"}, "template": template}
    return {"apiVersion": "mycelium.network/v1alpha1", "kind": "Validator", "metadata": {"name": name}, "spec": spec}


def sort_rows(page: Page, *, reverse: bool) -> None:
    """Order the rows of the real responses by name. Otherwise the operator decides when a row moves."""

    def sort(route: Route) -> None:
        body = route.fetch().json()
        body["fleet"]["data"].sort(key=lambda row: row["name"], reverse=reverse)
        route.fulfill(json=body)

    page.route("**/data/**", sort)
    expect(page.locator("tbody a").nth(-1 if reverse else 0)).to_have_text("sn-00")


def fleet(page: Page, namespace: str, _folder: Path) -> None:
    """From no node to 60, without a reload."""
    with dashboard("-n", namespace, "--no-browser") as address:
        page.goto(address)
        expect(page.get_by_role("heading")).to_have_text(f"No validators or miners in the namespace {namespace}")
        create(namespace, *[idle_validator(f"sn-{number:02}") for number in range(59)], idle_validator("z" * 40))
        expect(page.locator("tbody tr")).to_have_count(60)
        names_have_one_line(page)
        fits_a_phone(page)

        sort_rows(page, reverse=False)
        row = page.get_by_role("link", name="sn-30")
        row.focus()
        row.select_text()
        state = "[scrollY > 0, document.activeElement.textContent, String(getSelection())]"
        sort_rows(page, reverse=True)
        assert page.evaluate(state) == [True, "sn-30", "sn-30"]

        uid = kubectl("get", "-n", namespace, "validator/sn-30", "-o=jsonpath={.metadata.uid}")
        target = {"kind": "Validator", "namespace": namespace, "name": "sn-30", "uid": uid}
        event = {"involvedObject": target, "type": "Warning", "reason": "<b>bold</b>", "message": HOSTILE + "x" * 300}
        create(namespace, {"apiVersion": "v1", "kind": "Event", "metadata": {"name": "hostile"}} | event)
        row.click()
        expect(page.locator("#timeline")).to_contain_text("<b>bold</b>" + HOSTILE)
        expect(page.locator("#timeline")).to_contain_text("the validator or miner has no pod")
        expect(page.locator("main :is(img, script, b)")).to_have_count(0)
        assert page.evaluate("window.hacked") is None
        fits_a_phone(page)
        page.go_back()
        expect(row).to_be_focused()
        expect(row).to_be_in_viewport()
        page.unroute_all(behavior="wait")

        background = "getComputedStyle(document.body).backgroundColor"
        light = page.evaluate(background)
        page.emulate_media(color_scheme="dark")
        assert page.evaluate(background) != light
        page.get_by_label("Theme").select_option("light")
        page.get_by_label("Filter").fill("sn-5")
        page.reload()
        expect(page.locator("tbody tr")).to_have_count(9)
        expect(page.get_by_label("Filter")).to_have_value("sn-5")
        assert page.evaluate(background) == light
        page.goto(link(address, f"{namespace}/validator/--help"))
        expect(page.get_by_role("heading")).to_contain_text("There is no")

        # A headless browser hides no tab by itself.
        hide = """hidden => {
            Object.defineProperty(document, "hidden", { value: hidden, configurable: true });
            document.dispatchEvent(new Event("visibilitychange"));
        }"""
        page.evaluate(hide, arg=True)
        page.wait_for_timeout(1000)
        requests: list[str] = []
        page.on("request", lambda request: requests.append(request.url))
        page.wait_for_timeout(6000)
        assert not requests
        with page.expect_request("**/data/**"):
            page.evaluate(hide, arg=False)


def main() -> None:
    scenario = {"validator": validator, "miner": miner, "access": access, "fleet": fleet}[sys.argv[1]]
    chromium = shutil.which("chromium") or sys.exit("`chromium` is not in PATH: apt-get install chromium")
    expect.set_options(timeout=PATIENCE_MS)
    urls: list[str] = []
    messages: list[str] = []
    with sync_playwright() as playwright, tempfile.TemporaryDirectory() as folder:
        browser = playwright.chromium.launch(executable_path=chromium, args=["--disable-gpu", "--disable-quic"])
        context = browser.new_context()
        context.set_default_timeout(PATIENCE_MS)
        context.on("request", lambda request: urls.append(request.url))
        context.on("weberror", lambda error: messages.append(str(error.error)))
        context.on("console", lambda message: messages.append(message.text))
        scenario(context.new_page(), sys.argv[2], Path(folder))
        browser.close()
    assert all(url.startswith(("http://127.0.0.1:", "file:")) for url in urls), urls
    # The scenarios make some requests fail. A violation of the Content-Security-Policy would be another message.
    assert all(message.startswith("Failed to load resource") for message in messages), messages


if __name__ == "__main__":
    main()
