"""Makes the calls of llm_test.go with the official SDKs: a line of JSON in, and a line of JSON out."""

import json
import sys
from collections.abc import Callable, Generator
from contextlib import closing
from dataclasses import dataclass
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

    @property
    def prompt(self) -> str:
        return "x" * self.prompt_bytes


# Each API yields the text of its answer, or that of each event.
Texts = Generator[str, None, None]


def openai_client(call: Call) -> openai.OpenAI:
    return openai.OpenAI(base_url=call.url + "/v1", api_key=call.key, default_headers=call.headers, max_retries=0)


def chat(call: Call) -> Texts:
    with openai_client(call) as client:
        create = client.chat.completions.create
        messages = [{"role": "user", "content": call.prompt}]
        if not call.stream:
            yield create(model=call.model, messages=messages).choices[0].message.content
            return
        options = openai.omit if call.no_usage else {"include_usage": True}
        with create(model=call.model, messages=messages, stream=True, stream_options=options) as stream:
            for chunk in stream:
                yield "".join(choice.delta.content or "" for choice in chunk.choices)


def responses(call: Call) -> Texts:
    with openai_client(call) as client:
        if not call.stream:
            yield client.responses.create(model=call.model, input=call.prompt).output_text
            return
        with client.responses.create(model=call.model, input=call.prompt, stream=True) as stream:
            for event in stream:
                yield event.delta if event.type == "response.output_text.delta" else ""


def embeddings(call: Call) -> Texts:
    with openai_client(call) as client:
        yield str(client.embeddings.create(model=call.model, input=call.prompt).data[0].embedding)


def messages(call: Call) -> Texts:
    with anthropic.Anthropic(base_url=call.url, api_key=call.key, default_headers=call.headers, max_retries=0) as client:
        request = {"model": call.model, "max_tokens": 1000, "messages": [{"role": "user", "content": call.prompt}]}
        if not call.stream:
            yield client.messages.create(**request).content[0].text
            return
        with client.messages.create(**request, stream=True) as stream:
            for event in stream:
                yield event.delta.text if event.type == "content_block_delta" else ""


def gemini(call: Call) -> Texts:
    options = genai.types.HttpOptions(base_url=call.url, headers=call.headers)
    with genai.Client(vertexai=False, api_key=call.key, http_options=options) as client:
        if not call.stream:
            yield client.models.generate_content(model=call.model, contents=call.prompt).text
            return
        for chunk in client.models.generate_content_stream(model=call.model, contents=call.prompt):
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
        print(json.dumps(run(Call(**json.loads(line)))), flush=True)
