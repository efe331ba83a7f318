"""Operations on lists, dicts and sets, to compare drafts with plain values."""

import operator

LIST = [
    lambda x, i, j: x.append([i]),
    lambda x, i, j: x.extend([[i], [j]]),
    lambda x, i, j: x.insert(i, [j]),
    lambda x, i, j: x.pop(i),
    lambda x, i, j: x.remove([i]),
    lambda x, i, j: x[i].append(j),
    lambda x, i, j: operator.setitem(x, i, [j]),
    lambda x, i, j: operator.setitem(x, slice(i, j), [[i]]),
    lambda x, i, j: operator.delitem(x, slice(i, j)),
    lambda x, i, j: operator.delitem(x, slice(i, None, j)),
    lambda x, i, j: x.sort(reverse=i > 0),
    lambda x, i, j: x.reverse(),
    lambda x, i, j: (x[i:j], x.count([i]), [i] in x, list(reversed(x)), x < [[j]], x.index([j])),
    lambda x, i, j: (operator.add([[i]], x), x + x, x * 2, x == x.copy()),
]
DICT = [
    lambda x, i, j: operator.setitem(x, i, [j]),
    lambda x, i, j: operator.setitem(x, (i, None) if j else float(i), []),
    lambda x, i, j: x.setdefault(str(i), []).append(j),
    lambda x, i, j: x.update({i: [i], None: [j]}),
    lambda x, i, j: x[i].append(j),
    lambda x, i, j: x.pop(i),
    lambda x, i, j: x.popitem(),
    lambda x, i, j: operator.delitem(x, next(iter(x))),
    lambda x, i, j: [x.pop(key) for key in x],
    lambda x, i, j: (x.get(i), object() in x, list(reversed(x.items())), x | {i: j}, {i: j} | x),
    lambda x, i, j: (list(reversed(x.values())), list(reversed(x.keys())), x == dict(x)),
]
SET = [
    lambda x, i, j: x.add(i),
    lambda x, i, j: x.update([i], {j, j + 1}),
    lambda x, i, j: x.remove(i),
    lambda x, i, j: x.discard(i),
    lambda x, i, j: x.symmetric_difference_update([i, j]),
    lambda x, i, j: x.difference_update([i], [j]),
    lambda x, i, j: x.intersection_update(range(i - 9, 9)),
    lambda x, i, j: (x | {i}, x & {i, j}, x - {i}, x ^ {i}, {i} | x, {i} & x, {i} - x, {i} ^ x),
    lambda x, i, j: (x.union([i]), x.difference([i]), x.intersection([i]), x.copy(), x >= {i}),
    lambda x, i, j: (x.symmetric_difference([i]), x.issubset([i, j]), x.issuperset([i])),
]


def outcome(operation, *arguments):
    try:
        return operation(*arguments)
    except (LookupError, ValueError, RuntimeError, StopIteration) as error:
        return type(error)
