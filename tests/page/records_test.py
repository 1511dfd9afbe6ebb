"""Records on the status page, in headless Chromium. It takes the arguments of page_test.py."""

import contextlib
import json
import os
import shutil
import time
import urllib.request

from browser import WAIT_SECONDS, Browser
from page_test import (
    DIR,
    FIRST_MS,
    HOSTS,
    MARKUP,
    PAGE,
    PORT,
    check_looks,
    click,
    corelog,
    search,
    start,
    until_column,
    values,
)

# Only the page's own node has a registry. Its own address saves a fourth port.
REGISTRY = f"127.0.0.5:{PORT}"
DOCUMENT = r'{"id":12345678901234567890,"2":1.10,"1":[{},"a\",:{ "],"id":"<b>"}'
FORMATTED = r"""{
  "id": 12345678901234567890,
  "2": 1.10,
  "1": [
    {},
    "a\",:{ "
  ],
  "id": "<b>"
}"""


def produce(partition, texts, topic="events"):
    records = [{"key": f"key-{n}", "value": text, "timestamp": FIRST_MS + n * 60000} for n, text in enumerate(texts)]
    lines = "".join(json.dumps(record) + "\n" for record in records)
    corelog("produce", topic, "-p", str(partition), "-f", "json", given=lines.encode())


def visit(browser, place):
    browser.run("document.getElementById('records')?.remove()")
    browser.open(f"{PAGE}#{place}")
    browser.until("#records", "Live tail")


def close(browser):
    click(browser, "Close")
    browser.wait("!document.querySelector('dialog') && !location.hash.includes('offset')")


def search_to_end(browser, words, **fields):
    """Returns all values that a search finds. On a busy machine it pauses on its way."""
    found = []
    search(browser, "", **fields)
    while True:
        browser.wait("/^Searched/m.test(document.getElementById('records').innerText)")
        found += values(browser, "Searched")
        if "Search on" not in (shown := browser.text("#records")):
            assert words in shown, shown
            return found
        click(browser, "Search on")


def set_decoding(browser, is_on):
    browser.run(f"{{ const box = document.querySelector('#records [name=decode]'); box.checked === {json.dumps(is_on)} || box.click() }}")


def register(subject, schema, *flags):
    with open(f"{DIR}/{subject}.json", "w") as file:
        json.dump(schema, file)
    corelog("schema", "register", subject, file.name, *flags, "--registry", f"http://{REGISTRY}")
    with urllib.request.urlopen(f"http://{REGISTRY}/subjects/{subject}/versions/1", timeout=WAIT_SECONDS) as response:
        return b"\0" + json.load(response)["id"].to_bytes(4, "big")


def produce_bytes(topic, pairs):
    lines = [json.dumps({"key_hex": key.hex(), "value_hex": value.hex()}) for key, value in pairs]
    corelog("produce", topic, "-p", "0", "-f", "json", given="\n".join(lines).encode())


def requests(browser, route):
    browser.run("0")
    return sum(f"/api/{route}" in url for url in browser.requests)


def let_rounds_pass(browser):
    """Waits for a timer of the page that ends after the tail's next one."""
    browser.call("Runtime.evaluate", expression="new Promise((done) => setTimeout(done, 1500))", awaitPromise=True)


def check_search(browser):
    assert search(browser, "Only partition 0", time="2024-05-06T07:29:00") == ["event-0-29"]
    click(browser, "Next partition")
    assert values(browser, "Only partition 1") == ["event-1-29"]
    assert len(search(browser, "Search on", text="EVENT-1-")) == 20
    assert "Searched 50 records and found 20" in browser.until("#records", "partition 1, offset 20 of 30")
    check_looks(browser, "search")
    click(browser, "Search on")
    assert values(browser, "1 @ 29") == [f"event-1-{n}" for n in range(20, 30)]
    browser.until("#records", "Searched 64 records and found 30. The search has reached the end of 3 partitions")
    assert search(browser, "1 @ 17", text="ey-17") == ["event-0-17", "event-1-17"]
    assert search(browser, "No such records", text="event-0", partition=1) == []


def check_formats_and_links(browser):
    assert search(browser, "2 @ 3", partition=2) == [FORMATTED, f"ERROR {MARKUP}", '{"open":1', "x" * 4096]
    check_looks(browser, "formats")
    click(browser, "2 @ 3")
    browser.until("dialog", "x" * 5000 + "end")
    close(browser)
    click(browser, "2 @ 0")
    browser.until("dialog", FORMATTED)
    link = browser.run("location.hash.slice(1)")
    visit(browser, "topic=events&partition=2&offset=4")
    browser.until("dialog", "next offset is 4")
    visit(browser, link)
    browser.until("dialog", FORMATTED)
    assert browser.run("document.querySelector('dialog details pre').textContent") == DOCUMENT
    check_looks(browser, "record")
    visit(browser, "topic=events&partition=2&offset=0&timestamp=1")
    browser.until("dialog", "another record has its offset")
    corelog("topic", "trim", "events", "-p", "2", "-o", "end")
    visit(browser, link)
    assert "starts at offset 4" in browser.until("dialog", "This record is gone")
    close(browser)


def check_tail(browser):
    click(browser, "Live tail")
    browser.until("#records", "event-0-29")
    produce(2, ["live"])
    assert len(values(browser, "2 @ 4")) == 61
    assert "Skipped" not in browser.text("#records")
    check_looks(browser, "tail")

    click(browser, "Pause")
    asked = requests(browser, "records")
    produce(0, [f"burst-{n}" for n in range(300)])
    produce(1, ["quiet"])
    let_rounds_pass(browser)
    assert requests(browser, "records") == asked
    browser.run("Object.defineProperty(document, 'hidden', {value: true, configurable: true}).hidden")
    click(browser, "Resume")
    let_rounds_pass(browser)
    assert requests(browser, "records") == asked
    browser.run("delete document.hidden")
    assert values(browser, "Skipped: 201 offsets") == [*(f"burst-{n}" for n in range(299, 200, -1)), "quiet"]

    search(browser, "1 @ 30", partition=1, text="quiet")
    click(browser, "Live tail")
    browser.until("#records", "1 @ 30")
    produce(0, ["quiet elsewhere"])
    produce(1, ["quiet again", *["noise"] * 300])
    assert values(browser, "1 @ 31") == ["quiet again", "quiet"]


def check_wide_tail(browser):
    visit(browser, "topic=wide")
    asked = requests(browser, "records?topic=events")
    produce(1, ["quiet, and nobody looks"])
    click(browser, "Live tail")
    produce(50, ["far"], "wide")
    assert "51 partitions, 50 at a time" in browser.until("#records", "50 @ 0")
    assert requests(browser, "records?topic=events") == asked, "a tail outlives its view"


def check_shown_forms_are_found(browser):
    header = b"\0\0\0\0\x07"
    payloads = [b'{"price":19.90}', b"\x06ann\x06<b>"]
    records = [{"key_hex": f"000{n}", "value_hex": (header + one).hex(), "timestamp": FIRST_MS + n} for n, one in enumerate(payloads)]
    corelog("produce", "wide", "-p", "0", "-f", "json", given="\n".join(map(json.dumps, records)).encode())

    document, avro = '{\n  "price": 19.90\n}', ["······ann·<b>", (header + payloads[1]).hex(" ")]
    assert search(browser, "20 B, schema id 7", partition=0, offset="0,000") == [document, *avro]
    check_looks(browser, "schemas")
    assert search(browser, "0 @ 0", partition=0, text=document) == [document]
    for fields in [{"text": avro[0]}, {"text": avro[1]}, {"key": "00 01"}, {"time": "2024-05-06T07:00:00.001"}]:
        assert search(browser, "07:00:00.001", partition=0, **fields) == avro, fields


def check_decoding(browser):
    registry = ["--registry", f"http://{REGISTRY}"]
    fields = [{"name": "id", "type": "long"}, {"name": "note", "type": "string"}]
    with open(f"{DIR}/payment.avsc", "w") as file:
        json.dump({"type": "record", "name": "Payment", "fields": fields}, file)
    corelog("topic", "create", "payments", "-r", "1")
    corelog("schema", "register", "payments-value", file.name, *registry)
    with urllib.request.urlopen(f"http://{REGISTRY}/subjects/payments-value/versions/1", timeout=WAIT_SECONDS) as response:
        schema_id = json.load(response)["id"]

    def pay(number):
        payment = {"id": number, "note": MARKUP}
        corelog("produce", "payments", "--value-schema", "payments-value", *registry, given=json.dumps(payment).encode())
        return json.dumps(payment, indent=2)

    first = pay(2**63 - 1)
    visit(browser, "topic=payments")
    assert first not in search(browser, f"probably schema id {schema_id}")
    browser.run("document.querySelector('#records [name=decode]').click()")
    assert search(browser, f"decoded by schema id {schema_id}") == [first]
    assert search(browser, f"decoded by schema id {schema_id}", partition=0) == [first]
    check_looks(browser, "decoded")
    click(browser, "0 @ 0")
    browser.until("dialog", first)
    link = browser.run("location.hash.slice(1)")
    visit(browser, "topic=events")
    visit(browser, link)
    browser.until("dialog", first)
    close(browser)

    browser.run("document.querySelector('#records [name=decode]').click()")
    click(browser, "Live tail")
    second = pay(-(2**63))
    assert values(browser, "0 @ 1") == [second, first]
    corelog("produce", "payments", "-f", r"%v{hex}\n", given=b"000000006302\n")
    assert values(browser, "not decoded: ")[-3:] == ["00 00 00 00 63 02", second, first]


def avro_long(number):
    """Encodes a number from 0 to 8,191."""
    return bytes([2 * number] if number < 64 else [2 * number & 127 | 128, number >> 6])


def parcel(number):
    return json.dumps({"weight": 5000 + number, "state": "LOST" if number % 50 == 49 else "SENT"}, indent=2)


def fill_parcels():
    """Writes more records than one request decodes. No term of the searches is in their bytes."""
    corelog("topic", "create", "parcels", "-p", "1", "-r", "1")
    state = {"type": "enum", "name": "State", "symbols": ["SENT", "LOST"]}
    fields = [{"name": "weight", "type": "long"}, {"name": "state", "type": state}]
    key = register("parcels-key", {"type": "long"}, "--type", "avro")
    value = register("parcels-value", {"type": "record", "name": "Parcel", "fields": fields}, "--type", "avro")
    pairs = [(key + avro_long(n), value + avro_long(5000 + n) + avro_long(int(n % 50 == 49))) for n in range(1101)]
    produce_bytes("parcels", pairs[:-1])
    return pairs[-1]


def check_decoded_search(browser, last):
    visit(browser, "topic=parcels")
    set_decoding(browser, True)
    assert search_to_end(browser, "Searched 1,100 records and found 1.", key="1077") == [parcel(1077)]
    assert search(browser, "found 1. The search has", text='"weight": 6042', offset=1000) == [parcel(1042)]
    assert search(browser, "Search on", text="sent") == [parcel(n) for n in range(20)]
    click(browser, "Search on")
    assert values(browser, "Searched 40 records and found 40.") == [parcel(n) for n in range(20, 40)]
    assert search(browser, "found 2. The search has", text="lost", offset=1000) == [parcel(1049), parcel(1099)]
    assert search(browser, "No such records", key="1050", text="lost", offset=1000) == []

    search(browser, "No such records", key="1100", offset=1090)
    click(browser, "Live tail")
    produce_bytes("parcels", [last])
    assert values(browser, "0 @ 1100") == [parcel(1100)]


def check_decoding_needs_no_further_click(browser):
    visit(browser, "topic=parcels&partition=0&offset=7")
    browser.until("dialog", parcel(7))
    close(browser)
    assert parcel(5) not in search(browser, "0 @ 5", offset=5)
    click(browser, "Later")
    browser.until("#records", "0 @ 44")
    set_decoding(browser, True)
    assert values(browser, "decoded by schema id")[0] == parcel(25)
    set_decoding(browser, False)
    assert parcel(25) not in values(browser, "probably schema id")


def check_reasons_for_not_decoding(browser):
    produce_bytes("parcels", [(b"plain", b'{"weight":1}'), (b"plain", b"\0\0\0\0\x63\x02")])
    visit(browser, "topic=parcels&again")
    set_decoding(browser, True)
    search(browser, "12 B, not decoded: it names no schema", key="plain", offset=1100)
    search(browser, "Only the stored bytes of 1 record were compared", text="5001", offset=1100)


def check_violation_of_json_schema(browser):
    corelog("topic", "create", "prices", "-p", "1", "-r", "1")
    header = register("prices-value", {"type": "object", "properties": {"cents": {"type": "integer"}}})
    produce_bytes("prices", [(b"good", header + b'{"cents":1}'), (b"bad", header + b'{"cents":"one"}')])
    visit(browser, "topic=prices")
    set_decoding(browser, True)
    assert search(browser, "decoded by schema id", partition=0) == ['{\n  "cents": 1\n}', '{\n  "cents": "one"\n}']
    assert browser.text("#records").count("not decoded: it doesn't pass its schema: ") == 1, browser.text("#records")


def check_results_outlast_back_and_reload(browser):
    visit(browser, "topic=events&again")
    search(browser, "Search on", text="event-1-")
    click(browser, "Search on")
    expected = values(browser, "1 @ 29")
    for steps in [["back"], ["reload", "back"], ["reload", "close"]]:
        click(browser, "1 @ 29")
        browser.until("dialog", "event-1-29")
        searches = requests(browser, "records?partition=1")
        if "reload" in steps:
            browser.reload()
            browser.until("dialog", "event-1-29")
        if "close" in steps:
            close(browser)
        else:
            browser.run("history.back()")
        browser.wait("!document.querySelector('dialog')")
        assert values(browser, "found 30. The search has") == expected, steps
        assert browser.run("document.querySelector('#records [name=text]').value") == "event-1-"
        assert "reload" in steps or requests(browser, "records?partition=1") == searches

    browser.reload()
    assert values(browser, "found 30. The search has") == expected
    click(browser, "Topics")
    browser.until("#topics", "events")
    browser.run("history.back()")
    assert values(browser, "found 30. The search has") == expected


def check_focus(browser):
    def press(text):
        browser.run(f"[...document.querySelectorAll('a, button')].find((one) => one.textContent === {json.dumps(text)}).focus()")
        browser.press_enter()

    def focus():
        return browser.run("[document.activeElement.closest('section, main')?.id, document.activeElement.textContent]")

    visit(browser, "topic=parcels&keyboard")
    search(browser, "0 @ 40", offset=40)
    press("Earlier")
    browser.until("#records", "0 @ 20")
    assert focus() == ["records", "Earlier"], focus()
    # The first page has no such button.
    browser.press_enter()
    browser.until("#records", "0 @ 19")
    assert focus()[0] == "records", focus()

    browser.until("#partitions", "partition 0")
    press("partition 0")
    browser.until("#records", "0 @ 1099")
    assert focus()[0] == "records", focus()
    click(browser, "Topics")
    browser.until("#topics", "events")
    press("events")
    browser.until("#records", "Live tail")
    assert focus()[0] == "view", focus()


def check_tail_of_recreated_topic(browser):
    def create(records):
        corelog("topic", "create", "phoenix", "-p", "1", "-r", "1", "-c", "retention.ms=-1")
        produce(0, records, "phoenix")

    create(["old-0", "old-1"])
    visit(browser, "topic=phoenix")
    click(browser, "Live tail")
    browser.until("#records", "old-1")
    # The tail doesn't see the topic while it is missing or shorter.
    browser.run("Object.defineProperty(document, 'hidden', {value: true, configurable: true}).hidden")
    let_rounds_pass(browser)
    corelog("topic", "delete", "phoenix")
    create(["new-0", "new-1", "new-2"])
    browser.run("delete document.hidden")
    assert values(browser, "new-2") == ["new-2", "new-1", "new-0"]
    assert "The topic was deleted and created again" in browser.text("#records")


def check_texts_are_unambiguous(browser):
    name, city = "\u05e9\u05dd", "\u05d7\u05d9\u05e4\u05d4"
    pairs = [("", json.dumps({name: city}, ensure_ascii=False)), (" ", "a\u200bb"), ("k ", "")]
    lines = [json.dumps({"key": key, "value": value, "timestamp": FIRST_MS}) for key, value in pairs]
    corelog("produce", "wide", "-p", "1", "-f", "json", given="\n".join(lines).encode())
    visit(browser, "topic=wide")
    for zone, shown in [("America/St_Johns", "04:30:00.000 UTC-02:30"), ("UTC", "07:00:00.000 UTC\t")]:
        browser.call("Emulation.setTimezoneOverride", timezoneId=zone)
        assert search(browser, f"2024-05-06 {shown}", partition=1)[1] == "a\\u200bb"
    until_column(browser, "#records", "key", "empty, 1 B, only white space,k 2 B, starts or ends with white space")

    lefts = browser.run(f"""{json.dumps([name, city])}.map((word) => {{
        const texts = document.createTreeWalker(document.querySelector("#records [data-column=value] pre"), NodeFilter.SHOW_TEXT);
        while (!texts.nextNode().data.includes(word));
        const [range, start] = [new Range(), texts.currentNode.data.indexOf(word)];
        range.setStart(texts.currentNode, start);
        range.setEnd(texts.currentNode, start + word.length);
        return range.getBoundingClientRect().left;
    }})""")
    assert lefts[0] < lefts[1], lefts


def check_search_skips_offline_partitions(browser):
    """Node 3 is down, and has every third partition."""
    visit(browser, "topic=wide&offline")
    with urllib.request.urlopen(f"{PAGE}api/partitions?topic=wide", timeout=WAIT_SECONDS) as response:
        rows = json.load(response)["partitions"]
    offline = [row["partition"] for row in rows if row["leader"] is None]
    last = max(row["partition"] for row in rows if row["leader"] is not None)
    produce(last, ["needle"], "wide")
    assert search_to_end(browser, "The search has covered 34 of 51 partitions", text="needle") == ["needle"]
    assert f"skipped partitions {offline[0]}, {offline[1]}, " in browser.text("#records .note")

    # The default partitioner puts one of these keys into each partition.
    visit(browser, "topic=events&offline")
    for key in ["key-0", "key-1", "key-2"]:
        assert search_to_end(browser, "The search has covered 2 of 3 partitions", key=key), key
    assert all("503" in error for error in browser.errors), browser.errors


def check_outcomes(browser):
    """How the outcomes look. tests/cli/status/transactions.rs checks them with real transactions."""
    record = {"topic": "t", "partition": 0, "offset": "1", "timestamp_ms": FIRST_MS, "key": None, "value": {"text": "paid"}}
    records = [{**record, "transaction": outcome} for outcome in [None, "committed", "aborted", "open", "unknown"]]
    browser.run(f"""import('{PAGE}page/record.js').then(({{ recordsTable }}) =>
        document.querySelector('#records form').nextSibling.replaceChildren(recordsTable({json.dumps(records)})))""")
    labels = browser.run("[...document.querySelectorAll('#records td:first-child')].map((cell) => cell.lastChild.textContent)")
    assert labels == ["0 @ 1", "committed", "aborted", "open when read", "outcome unknown"], labels


def newest(browser, scope):
    """Repeats the request until it covers `scope`, because a busy node may miss one."""
    deadline = time.monotonic() + WAIT_SECONDS
    while True:
        search(browser, "")
        browser.wait("!document.getElementById('records').innerText.includes('…') || !!document.querySelector('#records .note')")
        if f"The last records of {scope}," in (shown := browser.text("#records")):
            return values(browser, scope)
        assert time.monotonic() < deadline, shown


def check_newest(browser, nodes):
    # One request covers 500 partitions.
    corelog("topic", "create", "sensors", "-p", "510", "-r", "1", "-c", "retention.ms=-1")
    corelog("cluster", "health")
    partitions = [*range(40), *[7] * 30, *[509, 3, 499, 500] * 3]
    lines = "".join(f"{partition} {FIRST_MS + n * 1000} reading-{n}\n" for n, partition in enumerate(partitions))
    corelog("produce", "sensors", "-f", r"%p %d %v\n", given=lines.encode())
    visit(browser, "topic=sensors")
    assert newest(browser, "510 partitions") == [f"reading-{n}" for n in range(81, 61, -1)]
    visit(browser, "topic=events")
    nodes[2].kill()
    assert len(newest(browser, "2 of 3 partitions")) == 20
    assert "could not be read: node 3 has not responded" in browser.text("#records .note")
    check_looks(browser, "newest")


def main():
    shutil.rmtree(DIR, ignore_errors=True)
    os.makedirs(DIR)
    with contextlib.ExitStack() as stack:
        nodes = [start(stack, HOSTS[0], "-s", f"registry.listen={REGISTRY}")]
        nodes += [start(stack, host) for host in HOSTS[1:]]
        browser = stack.enter_context(Browser())
        browser.call("Emulation.setTimezoneOverride", timezoneId="UTC")
        for topic, partitions in [("events", "3"), ("wide", "51")]:
            corelog("topic", "create", topic, "-p", partitions, "-r", "1", "-c", "retention.ms=-1")
        corelog("cluster", "health")
        for partition in range(2):
            produce(partition, [f"event-{partition}-{n}" for n in range(30)])
        produce(2, [DOCUMENT, f"\x1b[1;31mERROR\x1b[0m {MARKUP}", '{"open":1', "x" * 5000 + "end"])
        visit(browser, "topic=events")
        check_search(browser)
        check_formats_and_links(browser)
        check_tail(browser)
        check_wide_tail(browser)
        check_shown_forms_are_found(browser)
        check_decoding(browser)
        check_decoded_search(browser, fill_parcels())
        check_decoding_needs_no_further_click(browser)
        check_reasons_for_not_decoding(browser)
        check_violation_of_json_schema(browser)
        check_results_outlast_back_and_reload(browser)
        check_focus(browser)
        check_tail_of_recreated_topic(browser)
        check_texts_are_unambiguous(browser)
        check_outcomes(browser)
        check_newest(browser, nodes)
        assert browser.errors == [], browser.errors
        check_search_skips_offline_partitions(browser)
    print(f"records on the status page work; screenshots are in {DIR}")


if __name__ == "__main__":
    main()
