"""Makes the calls of openapi_calls.py with a client from openapi-python-client. The argument is the API's URL."""

import sys
from typing import Any

from limits import Client, models
from limits.api.default import check, finish, refund, release, report, usage

api = Client(base_url=sys.argv[1])


def ask(**fields: Any) -> models.Verdict:
    response = check.sync_detailed(client=api, body=models.CheckRequest.from_dict({"domain": "shop", **fields}))
    print("check", response.status_code.value, response.parsed.decision.value)
    return response.parsed


def show_usage(**fields: Any) -> None:
    found = usage.sync(client=api, body=models.CheckRequest.from_dict({"domain": "shop", **fields}))
    print("usage", *(limit.remaining for limit in found.descriptors[0].policies[0].limits))


def settle(name: str, operation: Any, model: Any, **fields: Any) -> None:
    print(name, operation.sync_detailed(client=api, body=model.from_dict({"domain": "shop", **fields})).status_code.value)


def descriptors(key: str, **fields: Any) -> list[dict[str, Any]]:
    return [{"entries": [{"key": key, "value": "acme"}], **fields}]


chat = {
    "method": "POST",
    "url": "https://api.example.com/chat",
    "headers": {"x-tenant": "acme", "accept": ["a", "b"]},
    "claims": {"plan": "pro"},
    "metadata": {"auth:trusted": True, "auth:level": 2, "auth:roles": ["a"]},
    "client_address": "192.0.2.1",
}
for used in (30, {"chat": 70}):
    settle("finish", finish, models.FinishRequest, receipt=ask(request=chat).receipt, status=200, usage=used)
    show_usage(request=chat)
ask(request=chat)

slot = ask(descriptors=descriptors("job")).slot_id
ask(descriptors=descriptors("job"))
settle("release", release, models.ReleaseRequest, descriptors=descriptors("job"), slot_id=slot)
ask(descriptors=descriptors("job"))

settle("report", report, models.ReportRequest, descriptors=descriptors("tokens", cost=60))
show_usage(descriptors=descriptors("tokens"))

ask(descriptors=descriptors("pages", cost=8, limit="20/d"))
settle("refund", refund, models.RefundRequest, descriptors=descriptors("pages", cost=3, limit="20/d"))
show_usage(descriptors=descriptors("pages", limit="20/d"))
