/** Checks that narrow the types of values which a test's set-up must provide. */

export function defined<T>(value: T): NonNullable<T> {
  if (value === undefined || value === null) throw new Error(`expected a value, but got ${String(value)}`)
  return value
}

type AtLeast<N extends number, T, Head extends T[] = []> = Head['length'] extends N
  ? readonly [...Head, ...T[]]
  : AtLeast<N, T, [...Head, T]>

export function atLeast<N extends number, T>(count: N, items: readonly T[]): AtLeast<N, NonNullable<T>> {
  for (let at = 0; at < count; at++) defined(items[at])
  return items as AtLeast<N, NonNullable<T>>
}
