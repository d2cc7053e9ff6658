"""Revisions of the gateway database. Released revisions never change.

r0001_initial.py  the tables of release 0.2
r0002_people.py   requesters' opinions, and spent credentials
"""
