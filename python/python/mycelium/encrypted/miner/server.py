"""The application of a miner that receives encrypted requests."""

import contextlib
from collections.abc import AsyncIterator

from fastapi import FastAPI

from mycelium.auth.sealed import SealResponses, add_outermost
from mycelium.encrypted.miner.core import configuration
from mycelium.encrypted.miner.endpoints.handshake import factory_router as handshake_factory_router
from mycelium.miner.server import synchronised


def factory_app(debug: bool = False) -> FastAPI:
    """Create the application with the endpoints of the key exchange. Add your own routers to it."""

    @contextlib.asynccontextmanager
    async def lifespan(_: FastAPI) -> AsyncIterator[None]:
        config = configuration.factory_config()
        with synchronised(config.metagraph):
            yield
        config.encryption_keys_handler.close()

    app = FastAPI(lifespan=lifespan, debug=debug)
    app.include_router(handshake_factory_router())
    add_outermost(app, SealResponses)
    return app
