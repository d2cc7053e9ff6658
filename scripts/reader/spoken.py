"""Words that requests are composed of, beside the examples of the skills (for `train.py`)."""

from __future__ import annotations

import re

VALUES = """
    stone table bread market garden planet lemon tomato castle forest dragon camel ribbon basket candle magnet pencil
    orange apple peach grape melon banana cherry bacon pasta noodle cheese butter sugar coffee ocean river island desert
    mountain beach storm cloud snow sunset moon star earth metal iron gold silver copper glass plate spoon fork knife
    bottle basin kettle oven lamp chair sofa carpet mirror window door roof floor garage attic ladder hammer nail screw
    bolt rope chain anchor boat ship canoe train plane rocket bike truck taxi tram bus road bridge tunnel hotel school
    office bank shop church tower palace cabin tent camp dog cat horse tiger lion bear wolf fox deer rabbit snake frog
    robin eagle falcon parrot goose duck hen goat sheep lamb pig cow bull calf fish shark crab lobster snail spider ant
    bee rose tulip daisy lily oak pine maple fern moss leaf seed acorn branch hand finger nose ear mouth head heart bone
    music piano guitar drum flute song dance opera film actor artist poet novel letter paper book page story poem ink
    chess dice card ball goal match race coach team medal crown king queen prince knight sword armor magic ghost witch
    giant pirate treasure secret riddle puzzle code cipher signal radio phone laptop screen cable robot engine motor
    pedal brake helmet jacket shirt coat scarf glove boot sandal button pocket belt ring pearl diamond ruby friend
    sister brother mother father uncle cousin doctor nurse baker farmer sailor pilot hello world peace dream light dark
    fade bead cab face feed bake cake flake tone rant cart part chart smart heat seat silent listen enlist tinsel anna
    peter minka bob eve otto simon daniel clara nadia oslo paris rome berlin madrid lima cairo boston
""".split()
TENS = "twenty thirty forty fifty sixty seventy eighty ninety".split()
NUMBERS = "zero one two three four five six seven eight nine ten eleven twelve".split()

SYNONYMS = [
    (re.compile(rf"\b(?:{word})\b"), others.split(", "))
    for word, others in {
        "letters": "letters, characters, chars, symbols",
        "letter": "letter, character, char",
        "word": "word, string, text, term",
        "largest": "largest, biggest, highest, greatest, maximum, max, top",
        "biggest": "largest, biggest, highest, greatest, maximum",
        "smallest": "smallest, lowest, least, minimum, min, tiniest, littlest",
        "lowest": "smallest, lowest, least, minimum",
        "digit": "digit, digit, digit, number, figure, numeral",
        "neighbouring": "neighbouring, adjacent, neighboring, consecutive",
        "adjacent": "neighbouring, adjacent, neighboring",
        "twice": "twice, two times, 2 times",
        "backwards": "backwards, backward, in reverse",
        "every": "every, each, every single",
        "each": "every, each",
        "swap": "swap, exchange, switch",
        "alphabetical": "alphabetical, alphabetic, abc",
        "one": "one, 1",
        "put": "put, place, bring",
        "write": "write, spell, type, write out",
        "how many": "how many, what number",
        "what is": "what is, what's, whats, tell me, find",
        "arrange": "arrange, order, organise",
        "end": "end, end, back, rear, tail",
        "(?:first|front|initial) letter": "first letter, initial letter, leading letter, front letter, opening letter,"
        " starting letter, letter at the front, letter at the start",
        "replace": "replace, substitute, exchange, change",
        "(?:following|next) letter": "next letter, following letter, subsequent letter, letter after it",
        "the alphabet": "the alphabet, the abc",
        "pair by pair|in pairs|pairwise|two by two": "pair by pair, two by two, pairwise, in pairs, in twos",
        "doubled": "doubled, duplicated, repeated, doubled up",
        "reversed": "reversed, flipped, turned around, mirrored, inverted",
        "sorted": "sorted, ordered alphabetically, alphabetised, sorted from a to z",
        "apples|marbles|coins|stickers|books|cookies|birds|chairs|sweets|balls": "apples, marbles, coins, stickers,"
        " books, cookies, stamps, cards, eggs, shells, pens, balloons, candies, tickets, toys, nuts",
        "people|pupils|passengers|guests|kids|children": "people, pupils, passengers, guests, kids, children, students,"
        " players, visitors, friends, tourists, workers",
        "euros": "euros, dollars, pounds, coins, cents, bucks",
        "Anna|Ben|Leo|Lena|Tim|Mia": "Anna, Ben, Leo, Lena, Tim, Mia, Sara, Tom, my cousin, our neighbour",
        "lost|lose": "lost, lose, dropped, broke, wasted",
        "ate|eat": "ate, eat, finished, swallowed",
    }.items()
]

VERBS = frozenset(
    """reverse write spell mirror flip turn invert say read list make undo type arrange sort put order alphabetize
    alphabetise rearrange line organize rank tidy rewrite duplicate double repeat stutter copy twin clone echo replace
    shift move encode encrypt advance bump increment change substitute take swap exchange switch trade transpose cut
    interchange split rotate stick cycle remove bring wrap drop send add sum combine increase raise count subtract
    decrease reduce lower deduct print return start get show transfer carry place push go find pick choose give compute
    calculate knock apply use""".split()
)
_FORMS = {
    verb: (doing, done)
    for verb, doing, done in (
        forms.split()
        for forms in """write writing written, put putting put, take taking taken, make making made, find finding found,
        give giving given, read reading read, say saying said, cut cutting cut, bring bringing brought, get getting got,
        send sending sent, stick sticking stuck, swap swapping swapped, flip flipping flipped, drop dropping dropped,
        wrap wrapping wrapped, spell spelling spelled, split splitting split, transfer transferring transferred,
        go going gone, run running run, let letting let, set setting set, hold holding held, lay laying laid,
        hang hanging hung, spin spinning spun, tidy tidying tidied, copy copying copied, carry carrying carried,
        tell telling told, show showing shown, have having had""".split(",")
    )
}

RESULTS = (
    "it|it|it|that|that|this|the result|the answer|the outcome|what you get|the new word|the output|them|"
    "the whole thing|the lot|the total|the outcome|what comes out|everything|what we have then|the new string"
).split("|")
NUMERIC_RESULTS = (
    "it|it|that|that|this|the result|the result|the answer|the outcome|what you get|what comes out|the sum|the sum|"
    "the total|the difference|what is left|what's left|what remains|that number|the new number"
).split("|")
ONE_OF_TWO = {
    "first": "the first one|the first one|the first word|the first|the former|the first of them".split("|"),
    "second": "the second one|the second one|the second word|the second|the latter|the other one|the other".split(
        "|"
    ),
}
"""Which of two words that were told."""
NOTHING = {
    "word": "a word|the word|my word|some letters|a name|something||this word|that word|the letters|her name|it",
    "digits": "a number|my number|the number||this number|it|these digits|my code",
    "numbers": "a number|it|something|two numbers|",
}
"""What people write where the value is missing."""

ORIGINALS = {
    "word": "the original word|the original|the same word|the word itself|the original word again|the first word|"
    "the word as it was|that same word|the unchanged word|the starting word|the word I gave you",
    "digits": "the same number|that number|the original number|the same digits|it|that same number|this number",
}
"""What names a value that was told before, not the result."""
BOTH = "both|both of them|each of them|both results|them both|each result|both words".split("|")
ABSENT = {
    "w": "my name|my surname|the word|this word|that word|a word|the word on the board|the title|my dog's name|it|"
    "this|the name of our street|what I wrote above|the text below|the word from yesterday|some word|her first name|"
    "the word on the sign|the word in the picture|something",
    "d": "my phone number|the number|this number|a number|my pin|the price|the number on the door|it|the year|"
    "the code from yesterday|my house number|that number|the number above",
    "n": "some|a few|several|my number|it|that|something|the other number|what we had|a couple of|the rest",
}
"""What people write who forget to say what they mean, for a word, digits and a number."""
SHORT_WORDS = """
    bead cab fade bed dad cafe badge bag face fed fig gab hid ice idea jade jibe jig beach beige cage chief
    decaf decide dice dig each edge egg facade fad gag gig had head hedge hide hike high babe bib big bid cadge
    chafe dab dead deaf deed aide abide adage age aid ache bike cake dike fake hijack joke kick lake like mail
    male meal mile milk mill nail nice pale peach pear pedal pencil piano pig pilot pink place plain plane plate
    poem poet polite post potato rabbit radio rain rein rice ride rope rose sad sail salt sand sea seal seat
    ship shop silk soap sofa song spoon star stone tail tea tiger tile toast tomato tooth train trip coat cold
    comb cone cook coral corn cost crab crane crisp dance dark deer desk dish door drop ear east fan farm fear
    film fish flag flame floor fork frog game gate gift girl goat gold grass green hair half hall ham hand harp
    hat heart heel hen hero hill hole home horn host ink iron jar jet kid kite knee lamp land leaf leg lemon lid
    lion lip list log loop mango map mask mat melon mole moon moth nest night noise nose oak ocean onion orange
    paint palm pan panic park part path pea petal pie pin pine pipe plot pole pond pop port rat reef ring road
    robe rock roof root safe sack salad scarf school score sign site skate ski sleep slide smile smoke snail
    snake sock soil soft stamp step storm task team tent thing toad tone tram trick
""".split()
"""Of the letters a to t."""
DIGIT_NAMES = {
    "max": "largest|biggest|highest|greatest|maximum|max".split("|"),
    "min": "smallest|lowest|least|minimum|min|tiniest".split("|"),
}
SUM_FORMS = {
    "add": {
        "sign": "plus|+|added to|and add",
        "noun": "the sum of|the total of|what is the sum of|give me the sum of|sum up",
        "verb": "add|sum|add up|sum up|add together",
        "results": "add them|add the two|add the results|sum them up|add both numbers|add them up|add both|"
        "add those two together|give me the sum|tell me their sum|what is their sum|add the two results|"
        "combine the two by adding|add up what you found|total them|add these two digits",
        "swapped": "add it to {}|add that to {}|add the result to {}|put it on top of {}|add this to {}",
    },
    "subtract": {
        "sign": "minus|-|less|reduced by|take away",
        "noun": "the difference between|the difference of|what is the difference between|the gap between",
        "verb": "subtract|take|deduct",
        "results": "subtract them|subtract the second from the first|take the second away from the first|"
        "give me the difference|what's their difference|subtract the smaller from the larger|"
        "subtract one from the other|tell me the difference|how far apart are they|take one from the other",
        "swapped": "subtract it from {}|take it away from {}|subtract that from {}|take that from {}|"
        "subtract the result from {}|deduct it from {}|take the result away from {}",
    },
}
"""Of sums of results; "swapped": the result comes second."""

JOINTS = (
    ", then |, and then | and then | then |. then |; then | and | and |, |, and |. |. after that |, after that |"
    ". next, |. finally, |, and finally | and afterwards |, afterwards |. afterwards, | & |"
    ". now | -> | => |; |"
    "\n|, next |. then please | and after that |, and once that's done |"
    " and with the result |. once done, |. with that, |, and finally | and finally | and lastly |, lastly |. last, |"
    " n then | and subsequently |, subsequently |. as a second step, |. as a last step, |, after which you |"
    ". take the result and | and take the result and | > | >> |. what remains to do: |. so | plus "
).split("|")
GOING_ON = (
    " Then | And then | Now | And now | After that, | Next, | With the result: | When you have that, | Once you know, |"
    " Then please | And afterwards | Take that and | Finally, |\nThen | Good. Now | Step two: | As a second step, |"
    " With that, | Second, | And please | So far so good. Now | That done, "
).split("|")
"""Between a sentence and a step that is about its result."""
BESIDES = (
    ". |. |. And |. Also, |. Also |\n|. By the way, |. PS: |. Another one: |. Then |; |. Second question: |"
    ". Next one: | / |. Oh, and |. Something else: |. Unrelated: |. Besides, |, and also "
    ". My other question: |. Number two: |. 2) "
).split("|")
"""Between two requests that have nothing to do with each other."""
TOTALS = (
    ". how many are there now?|. how many do I have?|?|. what's left?|. how many is that?|. what's the result?|"
    ". total?|. how much is it now?|. and now?|. how many are left?|"
    ". what do we have in the end?|. what's the final number?"
).split("|")

REQUESTS = (
    "please |pls |can you |could you |could you please |can you please |would you please |i want you to |"
    "i'd like you to |i need you to |kindly |hey, |hi, |so, |i want to |i need to |help me |let's |can u |now |just |"
    "what do you get if you |what do i get if i |what happens if you |would you mind |i'd be grateful if you could |"
    "it would be nice if you could |be so kind and |yo can u |go ahead and |try to |could somebody |your task is to |"
    "what comes out when you |what would i see if i |how about you |may i ask you to |you have to |you must |"
    "what do i get when i |what do you get when you |what will it be if we |i was told to |we have to "
).split("|")
QUESTIONS = (
    "what is |what's |tell me |give me |show me |i need |i want |find |i'd like |what would be |find out |"
    "can you tell me |whats |do you know |write |may i have |could i get |can i have |say me |how about |"
    "i wonder what is |i'd like to see |i'd love to know |please tell me |show |send me |i'm looking for |"
    "let me see |what might be |calculate |which is |return |i have to find |could you give me |can you show me "
).split("|")


def doing(phrase: str) -> str:
    """Turn "write it backwards" into "writing it backwards"."""
    verb, _, rest = phrase.partition(" ")
    return f"{_FORMS[verb][0] if verb in _FORMS else verb.removesuffix('e') + 'ing'} {rest}"


def done(phrase: str) -> str:
    """Turn "write it backwards" into "written it backwards"."""
    verb, _, rest = phrase.partition(" ")
    return f"{_FORMS[verb][1] if verb in _FORMS else verb.removesuffix('e') + 'ed'} {rest}"
