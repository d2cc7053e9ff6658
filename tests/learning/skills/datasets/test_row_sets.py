"""The per-process cache of row sets."""

from symphony_fl.learning.skills.datasets.row_sets import RowSource, load_row_set


def test_a_changed_file_in_a_subfolder_is_read_again(tmp_path):
    file = tmp_path / "data" / "train.csv"
    file.parent.mkdir()
    source = RowSource(str(tmp_path), "train", "", "prompt", "answer", "", "exact", deduplicate=True)
    file.write_text("prompt,answer\none,1\n")
    assert len(load_row_set(source).examples) == 1
    file.write_text("prompt,answer\none,1\ntwo,2\n")
    assert len(load_row_set(source).examples) == 2
