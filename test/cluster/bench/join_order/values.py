"""The sizes of IMDb's tables, and the values from which their rows are generated.

Most values are here because a query's predicate names them. Their shares are estimates of those in IMDb, and have not
been measured on it. The other values are filler, so that the predicates reject rows.
"""

import itertools
import random
from typing import Generic, NamedTuple, TypeVar

T = TypeVar("T")


class Shares(Generic[T]):
    """Values with relative frequencies."""

    def __init__(self, weights: dict[T, float]) -> None:
        self.values, self._sums = list(weights), list(itertools.accumulate(weights.values()))

    def draw(self, rng: random.Random) -> T:
        return rng.choices(self.values, cum_weights=self._sums)[0]


def percent(weights: dict[str, float]) -> Shares[str | None]:
    """None takes the rest of 100. It stands for NULL, or for a made-up value."""
    return Shares({**weights, None: 100 - sum(weights.values())})


# The rows at scale 1, which is the snapshot of May 2013 that the benchmark was written for.
ROWS = {
    "aka_name": 901_000,
    "aka_title": 361_000,
    "cast_info": 36_244_000,
    "char_name": 3_140_000,
    "company_name": 235_000,
    "complete_cast": 135_000,
    "keyword": 134_000,
    "movie_companies": 2_609_000,
    "movie_info": 14_836_000,
    "movie_info_idx": 1_380_000,
    "movie_keyword": 4_524_000,
    "movie_link": 30_000,
    "name": 4_167_000,
    "person_info": 2_964_000,
    "title": 2_528_000,
}


class Country(NamedTuple):
    name: str
    code: str
    language: str


USA, JAPAN = Country("USA", "[us]", "English"), Country("Japan", "[jp]", "Japanese")
COUNTRIES = Shares({
    USA: 42,
    Country("UK", "[gb]", "English"): 11,
    Country("Germany", "[de]", "German"): 7,
    Country("France", "[fr]", "French"): 7,
    JAPAN: 5,
    Country("Canada", "[ca]", "English"): 5,
    Country("Spain", "[es]", "Spanish"): 5,
    Country("Italy", "[it]", "Italian"): 4,
    Country("India", "[in]", "Hindi"): 4,
    Country("Netherlands", "[nl]", "Dutch"): 2,
    Country("Sweden", "[se]", "Swedish"): 1.5,
    Country("Denmark", "[dk]", "Danish"): 1.5,
    Country("Russia", "[ru]", "Russian"): 1,
    Country("Poland", "[pl]", "Polish"): 1,
    Country("Norway", "[no]", "Norwegian"): 0.7,
    Country("Bulgaria", "[bg]", "Bulgarian"): 0.4,
    Country("San Marino", "[sm]", "Italian"): 0.01,
})  # fmt: skip

KINDS = Shares({
    "episode": 66, "movie": 22, "video movie": 4.7, "tv movie": 4, "tv series": 3, "video game": 0.5,
    "tv mini series": 0.01,
})  # fmt: skip
POPULAR_KINDS = Shares({"movie": 65, "episode": 12, "tv series": 12, "tv movie": 5, "video movie": 5, "video game": 1})
TITLE_WORDS = percent({
    "Movie": 0.3, "Money": 0.2, "Murder": 0.3, "Mord": 0.05, "Champion": 0.15, "Loser": 0.05, "Vampire": 0.08,
    "Jason": 0.04, "Freddy": 0.01, "Dragon Ball Z": 0.02, "The": 15,
})  # fmt: skip
LINKS = Shares({
    "follows": 12, "followed by": 12, "remake of": 1, "remade as": 1, "references": 16, "referenced in": 14,
    "spoofs": 2, "spoofed in": 2, "features": 17, "featured in": 13, "spin off from": 2, "spin off": 2,
    "version of": 4, "similar to": 0.1, "edited into": 1, "edited from": 1, "alternate language version of": 0.2,
    "unknown link": 0.01,
})  # fmt: skip
KEYWORDS = percent({
    "character-name-in-title": 0.92, "murder": 0.4, "female-nudity": 0.35, "based-on-novel": 0.35, "death": 0.3,
    "sequel": 0.23, "violence": 0.2, "blood": 0.2, "revenge": 0.15, "hospital": 0.13, "fight": 0.1,
    "martial-arts": 0.08, "gore": 0.07, "hero": 0.06, "tv-special": 0.06, "superhero": 0.05, "based-on-comic": 0.04,
    "second-part": 0.03, "hand-to-hand-combat": 0.03, "murder-in-title": 0.02, "marvel-comics": 0.015, "nerd": 0.015,
    "computer-animation": 0.01, "laser": 0.01, "loner": 0.01, "alienation": 0.01, "dignity": 0.003, "magnet": 0.003,
    "claw": 0.003, "web": 0.002, "sequel-to-cult-film": 0.002, "computer-animated-movie": 0.001,
    "marvel-cinematic-universe": 0.001, "10,000-mile-club": 0.0001,
})  # fmt: skip

MOVIE_INFOS = Shares({
    "release dates": 21, "genres": 12, "countries": 12, "languages": 12, "color info": 10, "runtimes": 5,
    "locations": 5, "tech info": 6, "quotes": 3, "certificates": 3, "sound mix": 3, "plot": 3, "goofs": 2, "budget": 1,
})  # fmt: skip
GENRES = Shares({
    "Short": 20, "Drama": 16, "Comedy": 12, "Documentary": 10, "Adult": 4, "Romance": 3.5, "Action": 3.5,
    "Thriller": 3, "Animation": 3, "Family": 3, "Crime": 2.5, "Horror": 2.5, "Music": 2.5, "Adventure": 2,
    "Fantasy": 1.5, "Sci-Fi": 1.3, "Mystery": 1.3, "Western": 1, "War": 0.8,
})  # fmt: skip
COLORS = Shares({"Color": 80, "Black and White": 20})
RELEASE_NOTES = percent({"(premiere)": 4, "(limited)": 2, "(DVD premiere)": 3, "(internet)": 1})
PERSON_INFOS = Shares({
    "trivia": 24, "other works": 15, "birth date": 14, "birth notes": 13, "article": 9, "height": 7, "spouse": 6,
    "death date": 5, "birth name": 4, "mini biography": 3,
})  # fmt: skip
BIOGRAPHERS = percent({"Volker Boehm": 2, "Anonymous": 30})
RANKINGS = ["votes distribution", "votes", "rating", "top 250 rank", "bottom 10 rank"]
INFO_TYPE_COUNT = 113

# The most popular companies, all from the USA.
STUDIOS = [
    "Warner Bros.", "Twentieth Century Fox Film Corporation", "Warner Home Video", "Paramount Pictures",
    "20th Century Fox Home Entertainment", "Lionsgate", "YouTube", "Marvel Studios", "DreamWorks Animation",
]  # fmt: skip
COMPANY_WORDS = Shares({"Productions": 25, "Films": 12, "Film": 8, "Entertainment": 15, "Pictures": 10, "Media": 30})
COMPANY_TYPES = ["distributors", "production companies", "special effects companies", "miscellaneous companies"]
MEDIA = Shares({"TV": 40, "theatrical": 25, "DVD": 18, "VHS": 8, "all media": 7, "Blu-ray": 2})
PRODUCTION_NOTES = percent({
    "(co-production)": 3, "(presents)": 2, "(in association with)": 4,
    "(presents) (as Metro-Goldwyn-Mayer Pictures)": 0.1, "(USA)": 0.1,
})  # fmt: skip

GENDERS = percent({"m": 48, "f": 27})
FIRST_NAMES = {
    "m": percent({"Robert": 1.5, "Andrew": 1.5, "Tim": 0.7, "Bert": 0.2, "Yoshio": 0.2, "Yuri": 0.2, "Émile": 0.2}),
    "f": percent({"Anna": 3, "Andrea": 1, "Angela": 0.7, "Angie": 0.2, "Berta": 0.2, "Yoko": 0.4, "Yuki": 0.3}),
    None: percent({}),
}
CHARACTERS = percent({"Policeman": 0.8, "Woman": 0.8, "Old Man": 0.6, "Sherlock Holmes": 0.01, "Iron Man": 0.002})
SUBJECTS = Shares({"cast": 63, "crew": 37})
STAFF_ROLES = Shares({
    "assistant": 26, "producer": 25, "writer": 17, "director": 11, "editor": 7, "cinematographer": 5,
    "composer": 5, "costume designer": 2, "production designer": 2,
})  # fmt: skip
ACTING_NOTES = percent({
    "(uncredited)": 5, "(voice)": 3.5, "(archive footage)": 1.5, "(voice: English version)": 0.1,
    "(voice) (uncredited)": 0.15, "(voice: Japanese version)": 0.03, "(producer)": 0.002,
})  # fmt: skip
JAPANESE_ACTING_NOTES = percent({"(voice)": 25, "(voice: English version)": 8, "(voice: Japanese version)": 1})
STAFF_NOTES = {
    "producer": percent({"(producer)": 35, "(executive producer)": 25, "(associate producer)": 12}),
    "writer": percent({
        "(written by)": 18, "(writer)": 16, "(creator)": 14, "(screenplay)": 8, "(story)": 5, "(head writer)": 2,
        "(story editor)": 1,
    }),
    "assistant": percent({"(production assistant)": 20, "(script supervisor)": 8, "(researcher)": 5}),
}  # fmt: skip

# Made-up words consist of these. Some letters are not ASCII, so that a difference in collations would show.
CONSONANTS = Shares({
    "s": 10, "m": 9, "b": 8, "c": 7, "h": 6, "l": 6, "r": 6, "d": 5, "g": 5, "k": 5, "p": 5, "t": 4, "w": 4, "f": 4,
    "n": 3, "v": 2, "j": 2, "z": 1.1, "y": 0.6, "x": 0.1, "š": 0.2, "": 7,
})  # fmt: skip
VOWELS = ["a", "a", "e", "e", "i", "o", "u", "ar", "el", "er", "in", "on", "is", "ö"]


class Hit(NamedTuple):
    """A movie that some query looks for, with one of its credits. Chance would hardly combine all these values."""

    title: str
    year: int
    genre: str
    keywords: tuple[str, ...]
    company: str
    person: str
    role: str
    note: str | None
    character: str | None = None
    country: Country = USA


_DREAMWORKS, _MARVEL = "DreamWorks Animation", ("marvel-cinematic-universe", "superhero")
_TIGRESS = _DREAMWORKS, "Jolie, Angelina", "actress", "(voice)", "Tigress"
_STARK = "Marvel Studios", "Downey Jr., Robert", "actor", None, "Tony Stark"
_WRITER = "Lionsgate", "Marsh, Peter", "writer", "(written by)"
HITS = [
    Hit("Shrek 2", 2004, "Animation", ("computer-animation",), _DREAMWORKS, "Andrews, Julie", "actress", "(voice)",
        "Queen"),
    Hit("Kung Fu Panda", 2008, "Animation", ("martial-arts",), *_TIGRESS),
    Hit("Kung Fu Panda 2", 2011, "Animation", ("martial-arts", "sequel"), *_TIGRESS),
    Hit("Iron Man", 2008, "Action", _MARVEL, *_STARK),
    Hit("Avengers: Age of Ultron", 2015, "Action", _MARVEL, *_STARK),
    Hit("Saw IV", 2007, "Horror", ("blood", "gore"), *_WRITER),
    Hit("Vampire Murders", 2011, "Horror", ("blood", "murder"), *_WRITER),
    Hit("One Piece: The Movie", 2006, "Animation", ("fight",), "Toei Animation", "Young, Carol", "actress",
        "(voice: English version)", "Nami", JAPAN),
]  # fmt: skip
