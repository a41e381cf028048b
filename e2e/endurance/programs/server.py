"""A miner's server that returns the body of each request. Usage: server.py HOST PORT STATE_DIRECTORY."""

import sys
from typing import Annotated

import uvicorn
from fastapi import Depends, FastAPI, Request, Response

from mycelium.auth import VerifiedRequest, Verifier
from mycelium.chain.chain_utils import load_hotkey_keypair
from mycelium.sidecar import Sidecar

host, port, state = sys.argv[1:]
app = FastAPI()
verifier = Verifier(load_hotkey_keypair("default", "default"), Sidecar().metagraph(), state=state)
verifier.install(app)


@app.post("/gated")
async def gated(request: Request) -> Response:
    """Answer a request that the axon gate has verified."""
    return Response(await request.body())


@app.post("/verified")
async def verified(request: Annotated[VerifiedRequest, Depends(verifier)]) -> Response:
    """Answer a request that the package has verified."""
    return Response(request.body)


uvicorn.run(app, host=host, port=int(port), log_level="warning")
