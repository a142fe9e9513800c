"""Generates regular expressions in the syntax of Go, and some that are outside it."""

from random import Random

ATOMS = ["a", "b", ".", "é", "-", "{", "]", r"\.", r"\-", r"\_", r"\/", r"\d", r"\W", r"\s", r"\b", r"\A", r"\z", r"\0", r"\141",
         r"\x61", r"\x{e9}", r"\pL", r"\p{Han}", r"\P{Ll}", r"\p{^Greek}", r"\Qa.\E", r"\u0061", r"\1", "(?i)", "(?=a)"]
CLASS_ITEMS = ["a", "a-z", "+--", "-", "_", "[", "&&", "~~", r"\]", r"\0", r"\w", r"\S", r"\p{L}", r"\p{N}", "[:alpha:]", "[:^digit:]"]
GROUP_PREFIXES = ["", "?:", "?i:", "?s:", "?P<a>", "?<b>"]
REPETITIONS = ["", "", "", "*", "+", "+", "?", "+?", "{2}", "{1,253}", "{,2}", "{1001}"]
SUBJECTS = ["a", "A", "aa", "ab", "a.", "", "é", "漢", "٣", "1", ",", "-", "_", "&", "[", " ", "\u00a0", "a\n", "a{,2}"]


def term(random: Random, depth: int) -> str:
    draw = random.random()
    if draw < 0.4:
        items = "".join(random.choices(CLASS_ITEMS, k=random.randint(1, 3)))
        atom = f"[{random.choice(['', '', '^'])}{items}]"
    elif draw < 0.55 and depth > 0:
        atom = f"({random.choice(GROUP_PREFIXES)}{term(random, depth - 1)}|{term(random, depth - 1)})"
    else:
        atom = random.choice(ATOMS)

    return atom + random.choice(REPETITIONS)


def pattern(random: Random) -> str:
    terms = "".join(term(random, 1) for _ in range(random.randint(1, 2)))
    return random.choice(["^{}$", "^{}$", "{}"]).format(terms)
