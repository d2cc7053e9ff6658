# Model-written, without the grammar. Never trained on.
script: |
  CREATE TABLE ports (port_id INTEGER PRIMARY KEY, port_name TEXT, island TEXT, berths INTEGER);
  CREATE TABLE ferries (ferry_id INTEGER PRIMARY KEY, ferry_name TEXT, fuel TEXT, seats INTEGER, built INTEGER);
  CREATE TABLE captains (captain_id INTEGER PRIMARY KEY, captain_name TEXT, age INTEGER, salary INTEGER);
  CREATE TABLE trips (trip_id INTEGER PRIMARY KEY, ferry_id INTEGER REFERENCES ferries, port_id INTEGER REFERENCES ports,
    captain_id INTEGER REFERENCES captains, day TEXT, passengers INTEGER, delay INTEGER);
  INSERT INTO ports VALUES (1, 'Eastwick', 'Orra', 4), (2, 'Saltby', 'Orra', 2), (3, 'Kelp Bay', 'Vesk', 7),
    (4, 'Northquay', 'Tolm', 1), (5, 'Gull Point', 'Orra', 3);
  INSERT INTO ferries VALUES (11, 'Puffin', 'diesel', 120, 1998), (12, 'Tern', 'electric', 80, 2021),
    (13, 'Osprey', 'diesel', 340, 2006), (14, 'Skua', 'hybrid', 210, 2015), (15, 'Eider', 'diesel', 60, 2002),
    (16, 'Petrel', 'electric', 150, 2019);
  INSERT INTO captains VALUES (21, 'Ines Varga', 58, 61000), (22, 'Tomas Reed', 34, 47000),
    (23, 'Mei Okafor', 45, 66000), (24, 'Lars Ito', 29, 52000);
  INSERT INTO trips VALUES (31, 11, 1, 21, '2024-03-02', 95, 0), (32, 11, 2, 21, '2024-03-09', 41, 12),
    (33, 12, 1, 22, '2024-04-11', 77, 5), (34, 13, 3, 23, '2024-04-20', 310, 25), (35, 13, 1, 21, '2024-05-01', 188, 0),
    (36, 14, 3, 22, '2024-05-17', 133, 40), (37, 11, 1, 21, '2024-06-03', 102, 8), (38, 16, 4, 23, '2024-06-28', 19, 0),
    (39, 11, 3, 22, '2024-07-14', 64, 17);
questions:
  How big is the fleet, in ferries?: SELECT COUNT(*) FROM ferries
  Names of our captains, please.: SELECT captain_name FROM captains
  On which island does Saltby lie?: SELECT island FROM ports WHERE port_name = 'Saltby'
  When was the Skua built?: SELECT built FROM ferries WHERE ferry_name = 'Skua'
  How much does Tomas Reed earn?: SELECT salary FROM captains WHERE captain_name = 'Tomas Reed'
  How old is Mei Okafor?: SELECT age FROM captains WHERE captain_name = 'Mei Okafor'
  Name the ferries that run on diesel.: SELECT ferry_name FROM ferries WHERE fuel = 'diesel'
  I want the name of any ferry that seats 150 people or more.: SELECT ferry_name FROM ferries WHERE seats >= 150
  Name the captains who are not yet 40.: SELECT captain_name FROM captains WHERE age < 40
  Leaving Orra aside, what are the ports called?: SELECT port_name FROM ports WHERE island != 'Orra'
  Of the diesel ferries, name those built after 2000.: SELECT ferry_name FROM ferries WHERE fuel = 'diesel' AND built > 2000
  Which fuels are in use? Mention each once.: SELECT DISTINCT fuel FROM ferries
  How often was a trip delayed by over 10 minutes?: SELECT COUNT(*) FROM trips WHERE delay > 10
  How many passengers have we carried altogether?: SELECT SUM(passengers) FROM trips
  On average, what do we pay a captain?: SELECT AVG(salary) FROM captains
  Add up the seats of the electric ferries.: SELECT SUM(seats) FROM ferries WHERE fuel = 'electric'
  How long was the worst delay?: SELECT MAX(delay) FROM trips
  How many islands have a port?: SELECT COUNT(DISTINCT island) FROM ports
  Name the captain who earns the most.: SELECT captain_name FROM captains ORDER BY salary DESC LIMIT 1
  What is our oldest ferry called?: SELECT ferry_name FROM ferries ORDER BY built LIMIT 1
  On what day did the trip with the fewest passengers run?: SELECT day FROM trips ORDER BY passengers LIMIT 1
  Port names, those with the most berths first.: SELECT port_name FROM ports ORDER BY berths DESC
  Break the number of ferries down by fuel.: SELECT fuel, COUNT(*) FROM ferries GROUP BY fuel
  Total berths per island: SELECT island, SUM(berths) FROM ports GROUP BY island
  Which fuels power two or more ferries?: SELECT fuel FROM ferries GROUP BY fuel HAVING COUNT(*) >= 2
  Name the captains whose pay beats the average.: SELECT captain_name FROM captains WHERE salary > (SELECT AVG(salary) FROM captains)
  How many trips has the Puffin made?: SELECT COUNT(*) FROM trips JOIN ferries USING (ferry_id) WHERE ferry_name = 'Puffin'
  On which days did Mei Okafor sail?: SELECT day FROM trips JOIN captains USING (captain_id) WHERE captain_name = 'Mei Okafor'
  In total, how many passengers went to Kelp Bay?: SELECT SUM(passengers) FROM trips JOIN ports USING (port_id) WHERE port_name = 'Kelp Bay'
  Name the port that gets the most trips.: SELECT port_name FROM ports JOIN trips USING (port_id) GROUP BY port_id ORDER BY COUNT(*) DESC LIMIT 1
  Average delay by captain name: SELECT captain_name, AVG(delay) FROM captains JOIN trips USING (captain_id) GROUP BY captain_id
  Name any ferry that has yet to make a trip.: SELECT ferry_name FROM ferries WHERE ferry_id NOT IN (SELECT ferry_id FROM trips)
