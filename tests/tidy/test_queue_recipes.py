"""The backlog benchmark runs the Sentinel recipes that the job-queue guide gives."""

from pathlib import Path

ROOT = Path(__file__).parents[2]


def test_the_benchmark_has_every_line_of_the_recipes():
    blocks = (ROOT / "docs/guides/job-queues.md").read_text().split("```")[1::2]
    recipes = [block for block in blocks if "SERVICE" in block]
    apps = "celery_app.py", "rq_app.py", "sidekiq_app.rb", "bullmq_app.js"
    for recipe, app in zip(recipes, apps, strict=True):
        _language, *lines = map(str.strip, recipe.splitlines())
        source = (ROOT / "benchmarks/cluster/backlog" / app).read_text()
        assert set(lines) <= set(map(str.strip, source.splitlines())), app
