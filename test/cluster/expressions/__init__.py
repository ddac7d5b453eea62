"""Checks that a scalar expression means the same as in PostgreSQL, in each place where it can stand.

`signatures` reads PostgreSQL's operators, casts and functions, and `cases` combines them over the edge values of
`values`. `comparison` runs each case in the `places` on both servers, and `verdicts` classifies the outcomes. `report`
prints them, and `baseline` compares those of a fixed sample with the lists in `known/`.
"""
