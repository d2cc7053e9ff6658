"""The `data` key of Flower's run config trains as `symphony train` does."""

from loopback import Loopback

from strategies.run_config import resolve_recipe


def test_data_and_model_give_the_recipe_of_train(plan, write_tickets, chat_model):
    loop = Loopback(lambda agent, message: message)
    for node in range(2):
        loop.join(node)
    data = write_tickets()
    config = {"recipe": "default", "overrides": "", "data": data, "model": chat_model, "density": 0.2}
    recipe = resolve_recipe(config, loop.grid, on_devices=False)
    assert recipe == plan(data, "agents=2", "exchange.selection.density=0.2")
