/** Compares the digests from several Node.js versions. */

export interface SeedDigests {
  readonly version: string
  readonly digests: ReadonlyMap<string, string>
}

export function differing(results: readonly SeedDigests[]): string[] {
  const [first, ...others] = results
  if (first === undefined || others.length === 0) return ['nothing proven: only one version ran']
  if (first.digests.size === 0) return [`nothing proven: ${first.version} ran no seed`]
  return others.flatMap((other) => {
    const seeds = [...new Set([...first.digests.keys(), ...other.digests.keys()])]
    return seeds
      .filter((seed) => first.digests.get(seed) !== other.digests.get(seed))
      .map(
        (seed) =>
          `seed ${seed}: ${first.version} ends with ${first.digests.get(seed) ?? 'nothing'}, ${other.version} with ${other.digests.get(seed) ?? 'nothing'}`,
      )
  })
}
