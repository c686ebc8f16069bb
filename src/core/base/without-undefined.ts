/** Returns a copy of an object without the keys whose value is undefined. */
export const withoutUndefined = <T extends object>(
  object: T,
): { [K in keyof T]?: Exclude<T[K], undefined> } =>
  Object.fromEntries(Object.entries(object).filter(([, value]) => value !== undefined)) as T
