"""One trained run for all tests of a process."""

import pytest


@pytest.fixture(scope="session")
def trained_run(tmp_path_factory):
    from trained_run import save_model, train

    folder = tmp_path_factory.mktemp("prompt_path")
    return train(folder, str(save_model(folder / "model")), steps=40, learning_rate=0.01, labels=True)
