"""The model's and the retrieval's part in the choice of a tool."""

import pytest
import torch

from symphony_fl.tools.tool_choice import Openings


@pytest.mark.parametrize(("lead", "chosen"), [(2.0, 0), (6.0, 1)])
def test_only_a_sure_model_overrules_the_retrieval(lead, chosen):
    openings = Openings({"play": [[0]], "find_artist": [[1]]}, {"play": 1.0, "find_artist": 1e-6})
    assert openings.choose(torch.tensor([0.0, lead]).log_softmax(0), []) == chosen
