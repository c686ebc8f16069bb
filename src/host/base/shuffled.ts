/** Returns a shuffled copy (Fisher–Yates). Used so that machines do not all query the same peer first. */
export function shuffled<T>(items: readonly T[]): T[] {
  const result = [...items]
  for (let i = result.length - 1; i > 0; i--) {
    const j = Math.floor(Math.random() * (i + 1))
    const current = result[i]
    const chosen = result[j]
    if (current !== undefined && chosen !== undefined) {
      result[i] = chosen
      result[j] = current
    }
  }
  return result
}
