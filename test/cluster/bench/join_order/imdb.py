"""Generates the rows of the 21 tables as CSV files. They depend only on the scale, which is a fraction of IMDb.

Titles, people, characters, companies and keywords each have a rank of popularity, which their ids do not reveal.
Foreign keys follow Zipf's law over these ranks. All tables use the same ranks, so a title with a large cast also has
many keywords, companies and infos. Values are correlated across joins too: a title's country and year decide on most of
its companies, languages and release dates, and a person's gender decides on the role.
"""

import collections
import csv
import dataclasses
import hashlib
import pathlib
import random
import tempfile
from collections.abc import Callable, Iterable, Iterator, Sequence

from bench.join_order import values
from bench.join_order.values import HITS, Country, T

Row = dict[str, int | str | None]

LAST_YEAR = 2013
MONTHS = ["January", "March", "April", "June", "August", "October", "November", "December"]
# This fraction of the titles, the most popular, are mostly movies. Most of the others are episodes.
POPULAR = 0.1
# A parent's weight is 1 / (offset + its rank as a fraction). With these offsets the first has about 9, 21, 80
# and 410 times the average number of children. That holds at every scale, so joins grow in proportion to the scale.
MILD, MEDIUM, STEEP, STEEPEST = 0.03, 0.01, 0.002, 0.0003

_INFOS = [*values.MOVIE_INFOS.values, *values.PERSON_INFOS.values, *values.RANKINGS]
# The tables that do not grow with the scale: the name of their column, and its values in the order of the ids.
TYPES = {
    "comp_cast_type": ("kind", [*values.SUBJECTS.values, "complete", "complete+verified"]),
    "company_type": ("kind", values.COMPANY_TYPES),
    "info_type": ("info", _INFOS + [f"other {n}" for n in range(len(_INFOS), values.INFO_TYPE_COUNT)]),
    "kind_type": ("kind", values.KINDS.values),
    "link_type": ("link", values.LINKS.values),
    "role_type": ("role", ["actor", "actress", *values.STAFF_ROLES.values, "guest"]),
}
TABLES = [*TYPES, *values.ROWS]


@dataclasses.dataclass
class Entity:
    """A title, person, character, company or keyword. `kind` is the kind of a title, or the gender of a person."""

    name: str
    kind: str | None = None
    country: Country = values.USA
    year: int = 0
    id: int = 0


def type_id(table: str, value: str) -> int:
    return TYPES[table][1].index(value) + 1


def phonetic_code(name: str) -> str:
    """Has the form of a Soundex code, and the name's first letter."""
    return f"{name[0].upper()}{sum(name.encode()) % 600 + 100}"


def name_columns(name: str, *codes: str) -> Row:
    digest = hashlib.md5(name.encode(), usedforsecurity=False).hexdigest()
    return {"name": name, **dict.fromkeys(codes, phonetic_code(name)), "md5sum": digest}


def by_id(entities: Iterable[Entity]) -> list[Entity]:
    return sorted(entities, key=lambda entity: entity.id)


class World:
    """The entities, each list in the order of popularity, and the random choices that the tables share."""

    def __init__(self, scale: float) -> None:
        self.rng = random.Random("imdb")
        self.counts = {table: round(rows * scale) for table, rows in values.ROWS.items()}
        self.words = [self._made_up_word() for _ in range(20_000)]
        self.named: dict[str, Entity] = {}
        titles = [Entity(hit.title, "movie", hit.country, hit.year) for hit in HITS]
        people = [Entity(hit.person, "f" if hit.role == "actress" else "m") for hit in HITS]
        characters = [Entity(hit.character) for hit in HITS if hit.character]
        companies = [*map(Entity, values.STUDIOS), *(Entity(hit.company, country=hit.country) for hit in HITS)]
        keywords = [Entity(name) for name in values.KEYWORDS.values if name]
        self.titles = self._entities("title", titles, self._title)
        self.people = self._entities("name", people, self._person)
        self.characters = self._entities("char_name", characters, self._character)
        self.companies = self._entities("company_name", companies, self._company)
        self.keywords = self._entities("keyword", keywords, lambda _: Entity(self.text(2).lower().replace(" ", "-")))
        self.made_up_keywords = self.keywords[len(keywords) :]
        self.companies_of: dict[Country, list[Entity]] = collections.defaultdict(list)
        for company in self.companies:
            self.companies_of[company.country].append(company)

    def _entities(self, table: str, named: list[Entity], make: Callable[[float], Entity]) -> list[Entity]:
        """The named entities are the most popular. `make` gets the rank of another one, as a fraction."""
        count, unique = self.counts[table], {entity.name: entity for entity in named}
        self.named |= unique
        entities = [*unique.values(), *(make(rank / count) for rank in range(len(unique), count))]
        for entity, number in zip(entities, self.rng.sample(range(count), count), strict=True):
            entity.id = number + 1
        return entities

    def _made_up_word(self) -> str:
        syllables = range(self.rng.randint(2, 3))
        return "".join(values.CONSONANTS.draw(self.rng) + self.rng.choice(values.VOWELS) for _ in syllables).title()

    def _title(self, rank: float) -> Entity:
        words = [values.TITLE_WORDS.draw(self.rng) or self.text(1), self.text(self.rng.randint(1, 2))]
        name = " ".join(words if words[0] == "The" or self.chance(0.5) else reversed(words))
        kind = (values.POPULAR_KINDS if rank < POPULAR else values.KINDS).draw(self.rng)
        year = LAST_YEAR - int(self.rng.expovariate(1 / 16)) % 120
        return Entity(name, kind, values.COUNTRIES.draw(self.rng), year)

    def _person(self, _rank: float) -> Entity:
        gender = values.GENDERS.draw(self.rng)
        return Entity(f"{self.text(1)}, {values.FIRST_NAMES[gender].draw(self.rng) or self.text(1)}", gender)

    def _character(self, _rank: float) -> Entity:
        return Entity(f"{values.CHARACTERS.draw(self.rng) or self.text(1)} {self.text(1)}")

    def _company(self, _rank: float) -> Entity:
        return Entity(f"{self.text(1)} {values.COMPANY_WORDS.draw(self.rng)}", country=values.COUNTRIES.draw(self.rng))

    def chance(self, probability: float) -> bool:
        return self.rng.random() < probability

    def text(self, words: int) -> str:
        return " ".join(self.rng.choices(self.words, k=words))

    def popular(self, ranked: Sequence[T], offset: float) -> T:
        # The inverse of the cumulative distribution of the weights.
        fraction = offset * ((1 + 1 / offset) ** self.rng.random() - 1)
        return ranked[min(int(fraction * len(ranked)), len(ranked) - 1)]

    def parents(self, table: str, ranked: list[Entity], offset: float) -> list[Entity]:
        """Returns a parent for each row of `table`. As in IMDb's files, the rows of one parent are adjacent."""
        return by_id(self.popular(ranked, offset) for _ in range(self.counts[table]))

    def country_near(self, title: Entity, probability: float) -> Country:
        return title.country if self.chance(probability) else values.COUNTRIES.draw(self.rng)


class Tables(World):
    """Has a method for each table that grows. It yields the rows without ids, in the order of their ids, and without
    the columns that are always NULL."""

    def rows(self, table: str) -> Iterable[Row]:
        if table in TYPES:
            column, names = TYPES[table]
            return ({column: name} for name in names)
        # A change to one table leaves the others as they are.
        self.rng = random.Random(table)
        return getattr(self, table)()

    def _title_columns(self, title: Entity, name: str) -> Row:
        is_numbered = title.kind == "episode" and self.chance(0.7)
        return {
            "title": name,
            "kind_id": type_id("kind_type", title.kind),
            "production_year": title.year if title.name in self.named or self.chance(0.97) else None,
            "phonetic_code": phonetic_code(name),
            "season_nr": 1 + int(self.rng.expovariate(1 / 3)) if is_numbered else None,
            "episode_nr": 1 + int(self.rng.lognormvariate(2.5, 1.5)) if is_numbered else None,
            "md5sum": name_columns(name)["md5sum"],
        }

    def title(self) -> Iterator[Row]:
        series = [title for title in self.titles if title.kind == "tv series"]
        for title in by_id(self.titles):
            parent = self.popular(series, MILD).id if title.kind == "episode" else None
            yield self._title_columns(title, title.name) | {"episode_of_id": parent}

    def aka_title(self) -> Iterator[Row]:
        for title in self.parents("aka_title", self.titles, MILD):
            yield self._title_columns(title, self.text(2)) | {"movie_id": title.id}

    def name(self) -> Iterator[Row]:
        for person in by_id(self.people):
            yield name_columns(person.name, "name_pcode_cf", "name_pcode_nf", "surname_pcode") | {"gender": person.kind}

    def aka_name(self) -> Iterator[Row]:
        for person in self.parents("aka_name", self.people, MILD):
            name = f"{person.name.split(',')[0]}, {self.text(1)}"
            yield name_columns(name, "name_pcode_cf", "name_pcode_nf", "surname_pcode") | {"person_id": person.id}

    def char_name(self) -> Iterator[Row]:
        return (name_columns(each.name, "name_pcode_nf", "surname_pcode") for each in by_id(self.characters))

    def company_name(self) -> Iterator[Row]:
        for company in by_id(self.companies):
            code = company.country.code if company.name in self.named or self.chance(0.9) else None
            yield name_columns(company.name, "name_pcode_nf", "name_pcode_sf") | {"country_code": code}

    def keyword(self) -> Iterator[Row]:
        return ({"keyword": each.name, "phonetic_code": phonetic_code(each.name)} for each in by_id(self.keywords))

    def cast_info(self) -> Iterator[Row]:
        def row(title: Entity, person: Entity, role: str, note: str | None, character: Entity | None) -> Row:
            return {
                "person_id": person.id,
                "movie_id": title.id,
                "person_role_id": character and character.id,
                "note": note,
                "nr_order": 1 + int(self.rng.expovariate(1 / 12)) if character and self.chance(0.6) else None,
                "role_id": type_id("role_type", role),
            }

        for hit in HITS:
            yield row(self.named[hit.title], self.named[hit.person], hit.role, hit.note, self.named.get(hit.character))
        for person in self.parents("cast_info", self.people, STEEP):
            title = self.popular(self.titles, MEDIUM)
            if person.kind and self.chance(0.74):
                notes = values.JAPANESE_ACTING_NOTES if title.country == values.JAPAN else values.ACTING_NOTES
                character = self.popular(self.characters, STEEPEST) if self.chance(0.88) else None
                yield row(title, person, "actor" if person.kind == "m" else "actress", notes.draw(self.rng), character)
            else:
                role = values.STAFF_ROLES.draw(self.rng)
                note = values.STAFF_NOTES[role].draw(self.rng) if role in values.STAFF_NOTES else None
                yield row(title, person, role, note, None)

    def complete_cast(self) -> Iterator[Row]:
        def row(title: Entity, subject: str, status: str) -> Row:
            subject_id, status_id = (type_id("comp_cast_type", kind) for kind in (subject, status))
            return {"movie_id": title.id, "subject_id": subject_id, "status_id": status_id}

        for hit in HITS:
            yield row(self.named[hit.title], "cast", "complete+verified")
        for title in self.parents("complete_cast", self.titles, MEDIUM):
            status = "complete" if self.chance(0.8) else "complete+verified"
            yield row(title, values.SUBJECTS.draw(self.rng), status)

    def movie_companies(self) -> Iterator[Row]:
        def row(title: Entity, company: Entity, kind: str, note: str | None) -> Row:
            kind_id = type_id("company_type", kind)
            return {"movie_id": title.id, "company_id": company.id, "company_type_id": kind_id, "note": note}

        for hit in HITS:
            note = f"({hit.year}) ({hit.country.name}) (Blu-ray)"
            yield row(self.named[hit.title], self.named[hit.company], "distributors", note)
        for title in self.parents("movie_companies", self.titles, MILD):
            is_producer = self.chance(0.51)
            country = self.country_near(title, 0.85 if is_producer else 0.4)
            company = self.popular(self.companies_of[country] or self.companies, STEEP)
            if is_producer:
                yield row(title, company, "production companies", values.PRODUCTION_NOTES.draw(self.rng))
            else:
                market = "worldwide" if company.name == "YouTube" or self.chance(0.06) else company.country.name
                note = f"({self._release_year(title)}) ({market}) ({values.MEDIA.draw(self.rng)})"
                yield row(title, company, "distributors", note if self.chance(0.95) else None)

    def _release_year(self, title: Entity) -> int:
        return title.year + int(self.rng.expovariate(1.2))

    def _date(self, year: int) -> str:
        return f"{self.rng.randint(1, 28)} {self.rng.choice(MONTHS)} {year}"

    def _movie_info(self, title: Entity, kind: str) -> str:
        match kind:
            case "release dates":
                return f"{self.country_near(title, 0.4).name}:{self._date(self._release_year(title))}"
            case "genres":
                return values.GENRES.draw(self.rng)
            case "countries":
                return self.country_near(title, 0.9).name
            case "languages":
                return self.country_near(title, 0.9).language
            case "color info":
                return values.COLORS.draw(self.rng)
            case "runtimes":
                return str(self.rng.randint(5, 180))
            case "budget":
                return f"${int(self.rng.lognormvariate(5, 2.5)) * 1000 + 500:,}"
            case "plot" | "quotes" | "goofs" | "trivia":
                return self.text(self.rng.randint(5, 25))
        return self.popular(self.words, STEEPEST)

    def movie_info(self) -> Iterator[Row]:
        seen = set()

        def row(title: Entity, kind: str, info: str) -> Row:
            seen.add((title.id, kind, info))
            note = values.RELEASE_NOTES.draw(self.rng) if kind == "release dates" else None
            return {"movie_id": title.id, "info_type_id": type_id("info_type", kind), "info": info, "note": note}

        for hit in HITS:
            yield row(self.named[hit.title], "genres", hit.genre)
            yield row(self.named[hit.title], "release dates", f"{hit.country.name}:{self._date(hit.year)}")
        for title in self.parents("movie_info", self.titles, MEDIUM):
            kind = values.MOVIE_INFOS.draw(self.rng)
            info = self._movie_info(title, kind)
            # A popular title has more rows than countries or genres, and none of them twice.
            if (title.id, kind, info) in seen:
                kind, info = "trivia", self._movie_info(title, "trivia")
            yield row(title, kind, info)

    def movie_info_idx(self) -> Iterator[Row]:
        def row(title: Entity, kind: str, info: object) -> Row:
            return {"movie_id": title.id, "info_type_id": type_id("info_type", kind), "info": str(info)}

        rated = self.titles[: self.counts["movie_info_idx"] // 3]
        for rank, title in sorted(enumerate(rated), key=lambda pair: pair[1].id):
            yield row(title, "votes distribution", "".join(self.rng.choices("..000112", k=10)))
            yield row(title, "votes", 5 * len(rated) // (rank + 1))
            yield row(title, "rating", f"{min(max(self.rng.gauss(6.3, 1.6), 1), 10):.1f}")
        # These lists keep their lengths at every scale. In proportion they would be almost empty.
        for kind, length in (("top 250 rank", 250), ("bottom 10 rank", 10)):
            for place, title in enumerate(self.rng.sample(rated[: len(rated) // 3], min(length, len(rated) // 3))):
                yield row(title, kind, place + 1)

    def movie_keyword(self) -> Iterator[Row]:
        # A dict drops repeated pairs, and keeps the order of the others.
        pairs = {(self.named[hit.title].id, self.named[name].id): None for hit in HITS for name in hit.keywords}
        for title in self.parents("movie_keyword", self.titles, STEEP):
            name = values.KEYWORDS.draw(self.rng)
            keyword = self.named[name] if name else self.popular(self.made_up_keywords, MEDIUM)
            if (title.id, keyword.id) in pairs:
                keyword = self.rng.choice(self.made_up_keywords)
            pairs[title.id, keyword.id] = None
        return ({"movie_id": title_id, "keyword_id": keyword_id} for title_id, keyword_id in pairs)

    def movie_link(self) -> Iterator[Row]:
        series = [title for title in self.titles if title.kind == "tv series"]
        for _ in range(self.counts["movie_link"]):
            titles = series if self.chance(0.4) else self.titles
            first, second = (self.popular(titles, STEEP).id for _ in range(2))
            link_id = type_id("link_type", values.LINKS.draw(self.rng))
            yield {"movie_id": first, "linked_movie_id": second, "link_type_id": link_id}

    def person_info(self) -> Iterator[Row]:
        for person in self.parents("person_info", self.people, MEDIUM):
            kind = values.PERSON_INFOS.draw(self.rng)
            is_biography = kind == "mini biography"
            yield {
                "person_id": person.id,
                "info_type_id": type_id("info_type", kind),
                "info": self.text(self.rng.randint(30, 150) if is_biography else self.rng.randint(1, 20)),
                "note": values.BIOGRAPHERS.draw(self.rng) or self.text(2) if is_biography else None,
            }


def generate(cache: pathlib.Path, scale: float) -> pathlib.Path:
    """Returns a folder in `cache` with a file TABLE.csv for each table, whose first line names its columns. The folder
    is reused if this code has already written it at this scale."""
    code = b"".join(pathlib.Path(file).read_bytes() for file in (__file__, values.__file__))
    folder = cache / f"imdb-{scale:g}-{hashlib.sha256(code).hexdigest()[:12]}"
    if folder.exists():
        return folder
    cache.mkdir(parents=True, exist_ok=True)
    tables = Tables(scale)
    # An interrupted run must not leave files that look complete.
    with tempfile.TemporaryDirectory(dir=cache) as parent:
        draft = pathlib.Path(parent, "draft")
        draft.mkdir()
        for table in TABLES:
            with open(draft / f"{table}.csv", "w", encoding="utf-8", newline="") as file:
                writer = csv.writer(file, lineterminator="\n")
                for number, row in enumerate(tables.rows(table), 1):
                    if number == 1:
                        writer.writerow(["id", *row])
                    writer.writerow([number, *row.values()])
        draft.rename(folder)
    return folder
