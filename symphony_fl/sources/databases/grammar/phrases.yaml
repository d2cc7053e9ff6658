# Model-written. [a|b] is a choice, <name> another rule, and {name} a slot.
# A condition starts with its grammatical role: is, has, where, or pre for a word before the noun.
rules:
  tell: "[list|list|show|show|find|find|give|return|give me|show me|tell me|get|display|I need|please list|can you show]"
  one: "[what is|what is|what is|what's|what was|<tell>|<tell>|<tell>|<tell>] the"
  many: "[what are the|what are the|what are the|what are all the|<tell> the|<tell> the|<tell> the|<tell> all the|<tell> all|<tell>]"
  of: "[of|of|of the|of the|of all|of all the|for|for the|for all]"
  number: "[number|number|number|total number|count]"
  distinct: "[different|different|distinct|distinct|unique]"
  each: "[for each|for each|for each|in each|per|by|from each|of each|for every|for the different]"
  related: "[with|that have|that have|who have|having|that had|that <did>|who <did>]"
  did: "[made|used|got|received|took|own|offer|held|appear in|took part in|belong to|are linked to|handled|include|produced]"
  done: "[made|used|listed|recorded|held|located|based|offered|owned|produced|registered|handled|found|sold|written]"
  also: "[, and the|and the|along with the|together with the|as well as the|and the corresponding]"
  more: "[more than|more than|greater than|higher than|larger than|bigger than|above|over|exceeding]"
  less: "[less than|less than|lower than|smaller than|below|under|fewer than]"
  DESC: "[highest|highest|largest|greatest|most|maximum|biggest|top]"
  ASC: "[lowest|lowest|smallest|least|minimum|fewest]"
  time DESC: "[latest|most recent|last|newest]"
  time ASC: "[earliest|earliest|first|oldest]"
  count DESC: "[the most|the most|most|the largest number of|the greatest number of|the highest number of|the most number of]"
  count ASC: "[the fewest|the least|the smallest number of|the least number of|the lowest number of]"
  MAX: "[maximum|maximum|highest|largest|max|greatest]"
  MIN: "[minimum|minimum|lowest|smallest|min]"
  AVG: "[average|average|average|mean]"
  SUM: "[total|total|total|sum of|combined|overall]"
  ">": "<more> {v}"
  "<": "<less> {v}"
  ">=": "[at least {v}|at least {v}|{v} or more|no less than {v}]"
  "<=": "[at most {v}|no more than {v}|{v} or less|not higher than {v}]"
  "=": "[exactly|only|] {v}"
  BETWEEN: "between {v}"
  time >: "[after|after|later than] {v}"
  time <: "[before|before|earlier than|prior to] {v}"
  time >=: "[in {v} or later|in or after {v}|since {v}]"
  time <=: "[in {v} or earlier|no later than {v}|up to {v}]"
  time BETWEEN: "between {v}"
  time YEAR: "[in|in|during|in the year] {v}"

  equal: "[has {c} {v}|has the {c} {v}|has a {c} of {v}|has {v} as [their|the] {c}|where {c} is {v}|where {c} [is|was|equals] {v}|is [in|of|from|for] [the|] {c} {v}|is [in|of] the {v} {c}]"
  equal number: "[has {v} {c}|<equal>|<equal>]"
  implied: "[is [in|from|for|at|of] {v}|is <done> [in|by|at|for] {v}|pre {v}|is {v}|has {v}]"
  named: "[is named {v}|is called {v}|has the {c} {v}|where {c} is {v}|is {v}]"
  unequal: "[where {c} is not {v}|where {c} [is not|differs from|isn't] {v}|is not [in|from|of|<done> by|] {v}|has a {c} other than {v}|is not [in|of] the {c} {v}]"
  range: "[has [a|] {c} {r}|where {c} is {r}|has {r} {c}]"
  time range: "[has [a|] {c} {r}|where {c} is {r}|is {verb} {r}|is {verb} {r}]"
  IS NULL: "[has no {c}|where {c} is [missing|unknown|empty]]"
  IS NOT NULL: "[has a [known|recorded] {c}|where {c} is [known|not null|filled in]]"
  contains: "[where {c} [contains|includes|has] [the word|the substring|the text||] {v}|has [the word|the letters|] {v} in [their|the|its] {c}|has a {c} [containing|like] {v}]"
  starts: "[where {c} [starts|begins] with {v}|has a {c} starting with {v}]"
  average: "[the average|average|the average {c}|the mean|the overall average]"
  none: "[has no {xs}|has no {xs}|lacks any {x}|lacks any {xs}|lacks a {x}|is not [in|<done> in|<done> by|involved in] any {x}|has [never|not] [had|<done>] [any|a] {x}]"
  some: "[has [some|any|] {xs}|has [at least one|a] {x}|is <done> [in|by] [some|a] {x}]"
  via: "[is [of|in|for|from|<done> by|<done> in] [the|] {xs}|has {xs}|has a {x}]"

  list: "[<many> {cs} <of> {xs}|<many> {cs} <of> {xs}|<many> {cs} <of> {xs}|<one> {c} <of> {xs}|<one> {c} [of|for] [each|every] {x}|for [all|the] {xs}, [what are|<tell>] [their|the] {cs}]"
  list all: "[<list>|<list>|<many> {noun} {cs}|<many> {cs}|<many> {nouns}' {cs}]"
  list some: "[<list>|<list>|<list>|<one> {c} [of|for] the {x}|[which|what] {nouns} {do}? <tell> [their|the] {cs}|[what|which] {c} does the {x} have]"
  list names: "[[which|what] {nouns} {do}|[which|what] {nouns} {do}|<many> {xs}]"
  list value: "[<one> {c} [of|for] [the {noun}|] {v}|what is {v}'s {c}|[what|which] {c} [does {v} have|is {v} in]]"
  list distinct: "[<many> <distinct> {cs} <of> {xs}|<many> <distinct> {cs} <of> {xs}|which <distinct> {cs} do [the|] {xs} have]"
  list everything: "<tell> [all information|all the details|everything|all data] [about|on|for] [the|] {xs}"
  both: "[<many> {cs} [that have|shared by|with|common to] [both|] {xs} and [also|] {ys}|which {cs} have both {xs} and {ys}]"
  except: "[<many> {cs} [that have no|without any|that do not have any|not <done> by any] {xs}|which {cs} [have no|do not have] {xs}]"
  sorted: "[,|] [sorted|ordered|ranked|listed|and sort them|and order the results]"
  sort ASC: "[in [ascending|increasing] order [of|by] [their|] {o}|<sorted> by [their|the|] {o} [||in ascending order|ascending|from low to high|from smallest to largest]]"
  sort DESC: "[in [descending|decreasing] order [of|by] [their|] {o}|<sorted> by [their|the|] {o} [in descending order|descending|from high to low|, highest first]]"
  alphabet ASC: "[in alphabetical order|<sorted> alphabetically|in ascending [alphabetical|] order|from A to Z]"
  alphabet DESC: "[in reverse alphabetical order|in descending [alphabetical|] order|from Z to A]"
  top: "[<one> {c} [of|for] the {x} [with|with|that has|who has|having] {best}|<one> {c} of the {x} with {best}|which {x} [has|had] {best}? <tell> [its|the|their] {c}|for the {x} with {best}, <one> {c}]"
  top name: "[[which|what] {x} [has|had|<did>] {best}|<one> {x} [with|that has|that <did>] {best}]"
  top adjective: "[<one> {c} [of|for] the {best} {x}|<one> {c} of the {x} that is the {best}|which {x} is the {best}? <tell> the {c}]"
  top few: "[<many> {cs} of the [top|] {n} {xs} [with|that have] {best}|which {n} {xs} have {best}? <tell> their {cs}]"
  top by: "<many> {cs} of the top {n} {xs} [by|in terms of] {o}"
  count: "[how many {xs} [are there|are there|do we have|exist|are listed|are there in total]|<one> <number> of [all|the||] {xs}|<one> <number> of {xs}|count the [number of|number of|] {xs}]"
  count some: "[<count>|how many {nouns} {do}]"
  count value: "how many {nouns} [does [the {owner}|] {v} have|are there [in|for] {v}|belong to {v}]"
  count distinct: "[how many <distinct> {cs} [do {xs} have|are there [among|for] [the|] {xs}]|[<one> <number>|count the number] of <distinct> {cs} <of> {xs}]"
  count kinds: "[<count distinct>|how many [<distinct>|<distinct>|kinds of] {cs} [are there|are <done>|do we have]|<one> <number> of <distinct> {cs}]"
  aggregate: "[<one> {a} <of> {xs}|<one> {a} <of> {xs}|[compute|calculate|what are] the {a} [of|across all|among] {xs}|for [the|all] {xs}, <one> {a}]"
  group count: "[how many {xs} [are there|are|do we have] <each> {g}|how many {xs} does each {g} have|<one> <number> of {xs} <each> {g}|for each {g}, [how many {xs} are there|<one> <number> of {xs}|count the {xs}]|<tell> [each {g}|all {gs}|the different {gs}|the {gs}] <also> number of {xs} [in each|for each|<each> {g}|]]"
  group: "[<one> {a} [of {xs}|of the {xs}] <each> {g}|for each {g}, <one> {a} <of> {xs}|<tell> [each {g}|the {gs}] <also> {a} <of> {xs}]"
  group entity: "[for each {x}, <tell> [its|the|their] {c} <also> {a}|<tell> the {c} <also> {a} [for|of] each {x}|<many> {cs} <of> {xs} <also> {a} [they have|for each|]|what is the {a} of each {x}? <tell> the {c} too]"
  having: "[<many> {gs} <related> {r}|[which|what] {gs} [have|<did>] {r}|<many> {gs} [shared by|<done> by|with] {r}]"
  having entity: "[<many> {cs} <of> {xs} <related> {r}|<many> {cs} <of> {xs} <related> {r}|which {xs} [have|<did>] {r}? <tell> [their|the] {cs}]"
  common: "[<one> {most} [common|frequent|popular] {g} [of|among|across all] {xs}|which {g} is [the|] {most} [common|frequent] among [the|] {xs}|<one> {g} that [the|] {most} {xs} [have|share|belong to]]"
  with measure: "[, and how many|, and the count|, along with that number|. Also give the number]"

  time PERIOD: "[in|in|during] {v}"
  event IS NULL: "[<IS NULL>|is not [yet|] {verb}|has [not|never] been {verb}]"
  event IS NOT NULL: "[<IS NOT NULL>|is already {verb}]"
  own: "[the|their] {c}"
  two columns: "[has a {c} {r}|where {c} is {r}]"
  parent: "[where {role} is {v}|has {v} as [their|] {role}]"
  manager: "[<parent>|is [reporting to|managed by] {v}]"
  parent column: "[<one> {c} of {v}'s {role}|<one> {c} of the {role} of [the {noun}|] {v}]"
  parent name: "[<parent column>|[who|what] is [the {role} of {v}|{v}'s {role}]]"
  product: "[total value|<SUM> {p} [times|multiplied by] {q}]"
  revenue: "[revenue|total revenue|total sales|sales value|<product>]"
  overall: "[<aggregate>|<one> {a}]"
  measure each: "[<one> {a} <each> {g}|<one> {a} [per|by] {g}|for each {g}, <one> {a}]"

  measure: "[<one> {a}|<one> {a}|[compute|calculate] the {a}]"
  ratio: "[ratio of {p} to {q}|ratio of {p} to {q}|ratio of [the|] {p} to the {q}|ratio between {p} and {q}|{p} divided by [the|] {q}]"
  "+": "[sum of {p} and {q}|{p} plus {q}|{p} and {q} added together]"
  "-": "[difference between [the|] {p} and [the|] {q}|{p} minus [the|] {q}]"
  days: "[number of days|time in days|days] [between the {p} and the {q}|from {p} to {q}]"
  spread: "[difference|gap] between the <MAX> and the <MIN> {c}"
  amount: "[|<number> of] {xs}"
  kinds: "[|number of] <distinct> {cs}"
  share: "[[proportion|fraction|share] of {xs}|[proportion|ratio] of {xs} to [all|the total number of] {nouns}]"
  result: "[that|this|the] [number|value|result|figure]"
  by result DESC: "[<sorted> [from highest to lowest|from most to least|in descending order|highest first]|<sorted> by <result> [in descending order|descending|, largest first]|[,|] in descending order]"
  by result ASC: "[<sorted> [from lowest to highest|from least to most|in ascending order|lowest first]|<sorted> by <result> [in ascending order|ascending|, smallest first]|[,|] in ascending order]"
  top groups: "[<many> top {n} {gs} [by|in terms of] {a}|which {n} {gs} have the <DESC> {a}|<many> {n} {gs} with the <DESC> {a}]"
  top groups with measure: "<top groups>[, and what is that number for each|, along with <result>|? <tell> the {a} too]"

# By a word of a column's name: the comparatives, then the superlatives.
adjectives:
  age: [older, younger, oldest, youngest]
  price cost fee charge fare: [more expensive, cheaper, most expensive, cheapest]
  weight mass: [heavier, lighter, heaviest, lightest]
  height: [taller, shorter, tallest, shortest]
  length duration distance minutes runtime: [longer, shorter, longest, shortest]
  size area capacity volume: [larger, smaller, "[largest|biggest]", smallest]
  population: [more populous, less populous, "most [populous|populated]", least populated]
  speed: [faster, slower, fastest, slowest]
  rating score stars: [rated higher, rated lower, "[best|top rated]", worst]
  salary wage pay: [paid more, paid less, best paid, lowest paid]

# By a word of a date column's name.
verbs: {birth: born, dob: born, hire: hired, open: opened, start: started, end: ended, release: released, order: ordered,
  join: joined, publication: published, ship: shipped, payment: paid, registration: registered, creation: created}

# Other words for a word of a name.
synonyms:
  addr: address
  amount: "[value|sum|money]"
  amt: amount
  author: writer
  avg: average
  birth: "[birth|born]"
  car: vehicle
  category: "[kind|type|class]"
  city: town
  company: "[firm|business]"
  cost: "[price|expense]"
  country: nation
  course: class
  customer: "[client|buyer]"
  date: "[day|time]"
  dept: department
  desc: description
  description: "[details|explanation]"
  dob: "[date of birth|birthday]"
  duration: length
  email: email address
  emp: employee
  employee: "[worker|staff member]"
  film: movie
  fname: first name
  gender: sex
  id: "[ID|identifier]"
  item: product
  job: "[occupation|role]"
  lname: "[last name|surname]"
  location: place
  manufacturer: "[maker|producer]"
  movie: film
  nationality: "[country|citizenship]"
  "no": number
  num: number
  order: purchase
  pct: percentage
  people: person
  phone: "[phone number|telephone]"
  population: "[number of people|number of inhabitants]"
  price: cost
  product: "[item|article]"
  qty: quantity
  quantity: "[amount|number of units]"
  rating: score
  revenue: "[income|turnover]"
  salary: "[pay|wage|earnings]"
  sex: gender
  shop: store
  status: state
  store: shop
  student: pupil
  supplier: vendor
  teacher: instructor
  title: name
  type: "[kind|category|sort]"
  user: "[account|member]"

# The words for coded cells, by a word of the column's name.
codes:
  sex gender: {F: female, M: male}
