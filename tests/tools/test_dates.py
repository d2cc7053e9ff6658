import datetime
import subprocess
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from examples import examples
from symphony_fl.tools.dates import MAX_CHARACTERS, find_dates, find_times

WEDNESDAY = datetime.date(2019, 3, 6)


def dates(text, today=WEDNESDAY):
    return [" ".join(map(str, readings)) for readings in find_dates(text, today)]


def times(text):
    return [" ".join(f"{time:%H:%M}" for time in readings) for readings in find_times(text)]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("Book it for the 9th.", ["2019-03-09 2019-02-09"]),
        ("the 31st", ["2019-03-31 2019-01-31"]),
        ("the 6th", ["2019-03-06 2019-04-06 2019-02-06"]),
        ("the 9th of next month", ["2019-04-09"]),
        ("on March 3rd", ["2020-03-03 2019-03-03"]),
        ("the 30th of November", ["2019-11-30 2018-11-30"]),
        ("on 25 December 1946", ["1946-12-25"]),
        ("2020-01-02T03:04:05.123Z", ["2020-01-02"]),
        ("Monday", ["2019-03-11 2019-03-04"]),
        ("Wednesday", ["2019-03-13 2019-03-06 2019-02-27"]),
        ("next Friday", ["2019-03-15 2019-03-08"]),
        ("last Friday", ["2019-03-01"]),
        ("tomorrow at 5pm", ["2019-03-07"]),
        ("the day after tomorrow", ["2019-03-08"]),
        ("last night", ["2019-03-05"]),
        ("in ten days", ["2019-03-16"]),
        ("3 days ago", ["2019-03-03"]),
        ("a week from today", ["2019-03-13 2019-03-06"]),
        ("from the 8th through the 11th", ["2019-03-08 2019-02-08", "2019-03-11 2019-02-11"]),
        ("March 8 to 10", ["2019-03-08 2018-03-08", "2019-03-10 2018-03-10"]),
        ("Move it from tomorrow to today", ["2019-03-07", "2019-03-06"]),
    ],
)
def test_dates(text, expected):
    assert dates(text) == expected


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("at 6", ["18:00 06:00"]),
        ("at nine", ["09:00 21:00"]),
        ("half twelve", ["12:30 00:30"]),
        ("six am", ["06:00"]),
        ("06:30", ["06:30"]),
        ("17:45", ["17:45"]),
        ("noon", ["12:00"]),
        ("2019-03-04T10:00", ["10:00"]),
        ("quarter to 7 in the evening", ["18:45"]),
        ("half past 4 in the afternoon", ["16:30"]),
        ("ten in the morning", ["10:00"]),
        ("March 8th, 5 in the evening", ["17:00"]),
        ("Good morning, book at 6", ["18:00 06:00"]),
        ("a table for 2 at 7pm", ["19:00"]),
        ("from 10pm to 2am", ["22:00", "02:00"]),
        ("3 to 5pm", ["15:00 03:00", "17:00"]),
        ("in 2 hours", []),
        ("3 days ago", []),
        ("March 8 in the evening", []),
    ],
)
def test_times(text, expected):
    assert times(text) == expected


@pytest.mark.parametrize(
    "text",
    [
        "",
        "I may need 2",
        "the first one",
        "Now get 6 trays",
        "for 3 days",
        "It finished 3-2",
        "Install ubuntu-24.04 on 198.51.100.7",
        "Call 510-555-0108",
        "Rate it 1 to 5",
    ],
)
def test_no_mention(text):
    assert dates(text) == times(text) == []


def test_the_search_ends_before_a_cut_word():
    text = "tomorrow ".ljust(MAX_CHARACTERS - len(" March 1"), "x") + " March 15 at 5pm"
    assert dates(text) == ["2019-03-07"]
    assert times(text) == []


def test_a_date_outside_the_calendar_leaves_the_others():
    assert dates("tomorrow, or in 99999999999 days") == ["2019-03-07"]


def test_changing_a_result_leaves_the_cache_intact():
    find_dates("tomorrow", WEDNESDAY)[0].clear()
    find_times("noon")[0].clear()
    assert (dates("tomorrow"), times("noon")) == (["2019-03-07"], ["12:00"])


WORDS = "the 31st February 0 12 9999 25:61 at to in ago years next Friday evening half - / ٣ İ \ud800".split()


@examples(120)
@given(st.text(max_size=40) | st.lists(st.sampled_from(WORDS), max_size=8).map(" ".join), st.dates())
def test_any_text_gives_distinct_readings(text, today):
    for readings in [*find_dates(text, today), *find_times(text)]:
        assert len(set(readings)) == len(readings) > 0


def test_the_libraries_load_lazily():
    code = "import sys, symphony_fl.tools.dates; assert not {'puckling', 'chrono_python', 'torch'} & {*sys.modules}"
    subprocess.run([sys.executable, "-c", code], check=True)
