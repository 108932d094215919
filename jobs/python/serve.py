"""Serves the model that train.py has saved. `joule stop predict` stops the app."""

import functools
import json
from pathlib import Path

from train import IMAGE, chance_of_praise

import joule


@functools.cache
def weights() -> dict[str, float]:
    """Each task runs this before it gets calls."""
    return dict(json.loads(Path("/models/weights.json").read_text()))


@joule.function(image=IMAGE, volume="models:/models:ro", cpu=100, memory=200)
def predict(text: str) -> str:
    return "praise" if chance_of_praise(weights(), text) > 0.5 else "complaint"


if __name__ == "__main__":
    app = predict.deploy("predict", min=0, max=3, warm_up={"text": "good"})
    print(joule.lookup("predict").remote("what a lovely book"))
    print("KEY=$(joule key create web --app predict)")
    print(f"""curl {app.url} -H "Authorization: Bearer $KEY" -d '{{"text": "too slow"}}'""")
