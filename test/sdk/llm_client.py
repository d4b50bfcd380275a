"""Makes the calls of llm_test.go with the official SDKs: a line of JSON in, and a line of JSON out."""

import json
import signal
import sys
from collections.abc import Callable, Generator
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from itertools import islice

import anthropic
import openai
from google import genai


@dataclass
class Call:
    api: str
    url: str
    key: str
    model: str
    prompt_bytes: int
    stream: bool
    no_usage: bool
    stop_after: int  # events; 0 reads as many as the SDK gives
    headers: dict[str, str] | None
    advisor: str  # the model of Anthropic's advisor tool

    @property
    def files(self) -> list[tuple[str, str]]:
        """The id and the result of each tool call so far. They have at least prompt_bytes together."""
        count = 3 + self.prompt_bytes // 50_000
        text = SOURCE * (1 + self.prompt_bytes // count // len(SOURCE))
        return [(f"call_{i}", text) for i in range(count)]


# Every prompt is an agent's conversation, in which a tool has read some files.
QUESTION = "Where does the price of a model come from?"
SOURCE = 'def price(model):\n    return PRICES["%s" % model]  # in dollars for a million tokens, as the list states them\n'
ARGUMENTS = {"path": "src/prices.py", "model": "large"}
SCHEMA = {"type": "object", "properties": {name: {"type": "string"} for name in ARGUMENTS}}

# Each API yields the text of its answer, or that of each event.
Texts = Generator[str, None, None]


def openai_client(call: Call) -> openai.OpenAI:
    return openai.OpenAI(base_url=call.url + "/v1", api_key=call.key, default_headers=call.headers)


def chat(call: Call) -> Texts:
    with openai_client(call) as client:
        tools = [{"type": "function", "function": {"name": "read", "parameters": SCHEMA}}]
        create = partial(client.chat.completions.create, tools=tools)
        messages = [{"role": "user", "content": QUESTION}]
        for id, text in call.files:
            function = {"name": "read", "arguments": json.dumps(ARGUMENTS)}
            messages.append({"role": "assistant", "tool_calls": [{"id": id, "type": "function", "function": function}]})
            messages.append({"role": "tool", "tool_call_id": id, "content": text})
        if not call.stream:
            yield create(model=call.model, messages=messages).choices[0].message.content
            return
        options = openai.omit if call.no_usage else {"include_usage": True}
        with create(model=call.model, messages=messages, stream=True, stream_options=options) as stream:
            for chunk in stream:
                yield "".join(choice.delta.content or "" for choice in chunk.choices)


def responses(call: Call) -> Texts:
    with openai_client(call) as client:
        items = [{"role": "user", "content": QUESTION}]
        for id, text in call.files:
            items.append({"type": "function_call", "call_id": id, "name": "read", "arguments": json.dumps(ARGUMENTS)})
            items.append({"type": "function_call_output", "call_id": id, "output": text})
        request = {"model": call.model, "input": items, "tools": [{"type": "function", "name": "read", "parameters": SCHEMA}]}
        if not call.stream:
            yield client.responses.create(**request).output_text
            return
        with client.responses.create(**request, stream=True) as stream:
            for event in stream:
                yield event.delta if event.type == "response.output_text.delta" else ""


def embeddings(call: Call) -> Texts:
    with openai_client(call) as client:
        yield str(client.embeddings.create(model=call.model, input=[text for _, text in call.files]).data[0].embedding)


def messages(call: Call) -> Texts:
    with anthropic.Anthropic(base_url=call.url, api_key=call.key, default_headers=call.headers) as client:
        turns = [{"role": "user", "content": QUESTION}]
        for id, text in call.files:
            turns.append({"role": "assistant", "content": [{"type": "tool_use", "id": id, "name": "read", "input": ARGUMENTS}]})
            turns.append({"role": "user", "content": [{"type": "tool_result", "tool_use_id": id, "content": text}]})
        api, tools = client.messages, [{"name": "read", "input_schema": SCHEMA}]
        if call.advisor:
            api = client.beta.messages
            tools.append({"type": "advisor_20260301", "name": "advisor", "model": call.advisor})
        request = {"model": call.model, "max_tokens": 1000, "messages": turns, "tools": tools}
        if not call.stream:
            yield api.create(**request).content[0].text
            return
        with api.create(**request, stream=True) as stream:
            for event in stream:
                yield event.delta.text if event.type == "content_block_delta" else ""


def gemini(call: Call) -> Texts:
    options = genai.types.HttpOptions(base_url=call.url, headers=call.headers)
    with genai.Client(vertexai=False, api_key=call.key, http_options=options) as client:
        turns = [{"role": "user", "parts": [{"text": QUESTION}]}]
        for _, text in call.files:
            turns.append({"role": "model", "parts": [{"function_call": {"name": "read", "args": ARGUMENTS}}]})
            turns.append({"role": "user", "parts": [{"function_response": {"name": "read", "response": {"output": text}}}]})
        config = {"tools": [{"function_declarations": [{"name": "read", "parameters_json_schema": SCHEMA}]}]}
        if not call.stream:
            yield client.models.generate_content(model=call.model, contents=turns, config=config).text
            return
        for chunk in client.models.generate_content_stream(model=call.model, contents=turns, config=config):
            yield chunk.text or ""


APIS: dict[str, Callable[[Call], Texts]] = {api.__name__: api for api in (chat, responses, embeddings, messages, gemini)}


def run(call: Call) -> dict[str, int | str]:
    try:
        with closing(APIS[call.api](call)) as texts:
            return {"status": 200, "text": "".join(islice(texts, call.stop_after or None))}
    except (openai.APIStatusError, anthropic.APIStatusError) as error:
        return {"status": error.status_code, "text": type(error).__name__}
    except genai.errors.APIError as error:
        return {"status": error.code, "text": type(error).__name__}


if __name__ == "__main__":
    for line in sys.stdin:
        signal.alarm(120)  # Ends the process if an SDK sleeps for a long retry-after.
        print(json.dumps(run(Call(**json.loads(line)))), flush=True)
        signal.alarm(0)
