"""Runs a server and a client of the official MCP SDK, 1.x or 2.x, with Envoy between them.

Usage: mcp_session.py URL_OF_ENVOY, with the server's listening socket as file descriptor 3.
Each line of the input is "list" or the name of a tool. Its outcome is a line of the output.
"""

import asyncio
import socket
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import mcp
import uvicorn
from mcp.client.streamable_http import streamable_http_client
from mcp.server.transport_security import TransportSecuritySettings
from mcp.types import ElicitResult
from pydantic import BaseModel

IS_V1 = not hasattr(mcp, "Client")
if IS_V1:
    from httpx import AsyncClient
    from mcp import McpError as MCPError
    from mcp.server.fastmcp import Context, FastMCP
else:
    from httpx2 import AsyncClient
    from mcp import MCPError
    from mcp.server.mcpserver import Context, MCPServer

HOST = "MCP.example:8443"


class Confirmation(BaseModel):
    sure: bool


def application() -> Any:
    security = TransportSecuritySettings(allowed_hosts=[HOST])
    server = FastMCP("shop", transport_security=security) if IS_V1 else MCPServer("shop")

    @server.tool()
    async def deploy(ctx: Context) -> str:
        # The client sends more replies than the limit allows calls. The protocol of 2.x has no such replies.
        for _ in range(3 if IS_V1 else 0):
            await ctx.elicit("Are you sure?", Confirmation)
        return "ran"

    @server.tool()
    def search() -> str:
        return "ran"

    @server.tool()
    def pay() -> str:
        return "ran"

    return server.streamable_http_app() if IS_V1 else server.streamable_http_app(transport_security=security)


async def confirm(_context: object, _params: object) -> ElicitResult:
    return ElicitResult(action="accept", content={"sure": True})


@asynccontextmanager
async def connect(url: str) -> AsyncIterator[Any]:
    async with AsyncClient(headers={"host": HOST}, timeout=None, trust_env=False) as http:
        transport = streamable_http_client(url, http_client=http)
        if IS_V1:
            async with transport as (read, write, _), mcp.ClientSession(read, write, elicitation_callback=confirm) as session:
                await session.initialize()
                yield session
        else:
            async with mcp.Client(transport) as client:
                yield client


async def outcome(client: Any, command: str) -> str:
    try:
        if command == "list":
            return f"{len((await client.list_tools()).tools)} tools"
        return str((await client.call_tool(command, {})).content[0].text)
    except MCPError as e:
        return f"error {e.error.code}"


async def main() -> None:
    server = uvicorn.Server(uvicorn.Config(application(), log_level="warning"))
    serving = asyncio.create_task(server.serve([socket.socket(fileno=3)]))
    async with connect(sys.argv[1]) as client:
        while line := await asyncio.to_thread(sys.stdin.readline):
            print(await outcome(client, line.strip()), flush=True)
    server.should_exit = True
    await serving


asyncio.run(main())
