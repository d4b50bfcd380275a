"""Calls each operation of the HTTP API with a generated client, and prints the results. The argument is the API's URL."""

import sys

import openapi_client as client

api = client.DefaultApi(client.ApiClient(client.Configuration(host=sys.argv[1])))


def check(body: client.CheckRequest) -> client.Verdict:
    try:
        response = api.check_with_http_info(body)
        status, verdict = response.status_code, response.data
    except client.ApiException as denial:
        status, verdict = denial.status, denial.data
    print("check", status, verdict.decision.value)
    return verdict


def usage(body: client.CheckRequest) -> None:
    print("usage", *(limit.remaining for limit in api.usage(body).descriptors[0].policies[0].limits))


def descriptors(key: str, cost: int | None = None, limit: str | None = None) -> list[client.Descriptor]:
    return [client.Descriptor(entries=[client.Entry(key=key, value="acme")], cost=cost, limit=limit)]


chat = client.CheckRequest(
    domain="shop",
    request=client.HTTPRequest(
        method="POST",
        url="https://api.example.com/chat",
        headers={"x-tenant": "acme", "accept": ["a", "b"]},
        claims={"plan": "pro"},
        metadata={"auth:trusted": True, "auth:level": 2, "auth:roles": ["a"]},
        client_address="192.0.2.1",
    ),
)
for used in (30, {"chat": 70}):
    finish = client.FinishRequest(domain="shop", receipt=check(chat).receipt, status=200, usage=used)
    print("finish", api.finish_with_http_info(finish).status_code)
    usage(chat)
check(chat)

job = client.CheckRequest(domain="shop", descriptors=descriptors("job"))
slot = check(job).slot_id
check(job)
print("release", api.release_with_http_info(client.ReleaseRequest(domain="shop", descriptors=job.descriptors, slot_id=slot)).status_code)
check(job)

print("report", api.report_with_http_info(client.ReportRequest(domain="shop", descriptors=descriptors("tokens", 60))).status_code)
usage(client.CheckRequest(domain="shop", descriptors=descriptors("tokens")))

check(client.CheckRequest(domain="shop", descriptors=descriptors("pages", 8, "20/d")))
print("refund", api.refund_with_http_info(client.RefundRequest(domain="shop", descriptors=descriptors("pages", 3, "20/d"))).status_code)
usage(client.CheckRequest(domain="shop", descriptors=descriptors("pages", limit="20/d")))
