/** The build-time settings of a fake: its version and its speed. */
import * as z from 'zod'

const BuildInfo = z.object({
  version: z.string().regex(/^v\d+\.\d+\.\d+\+k(3s|0s\.)\d+$/),
  commit: z.string(),
  /** The multiplier for all intervals. A value of 1 gives the real program's speed. */
  timeScale: z.number().positive(),
})

export type BuildInfo = z.infer<typeof BuildInfo>

/** `installFake` defines this constant at the top of the bundled program. */
declare const FAKE: unknown

export const buildInfo: BuildInfo = BuildInfo.parse(FAKE)

/** Scales an interval of the real program by the fake's `timeScale`. */
export const scaled = (ms: number): number => Math.max(20, Math.round(ms * buildInfo.timeScale))

/** Whether this fake imitates a release before Kubernetes 1.`minor`. */
export const isBefore = (minor: number): boolean => minorOf(buildInfo.version) < 1_000 + minor

/**
 * Whether this fake imitates one of these patch releases or a later release.
 * @param patches the first patch release for each minor version
 */
export function isSince(patches: Readonly<Record<number, number>>): boolean {
  const [, minor = '', patch = ''] = /^v1\.(\d+)\.(\d+)/.exec(buildInfo.version) ?? []
  const first = patches[Number(minor)]
  if (first !== undefined) return Number(patch) >= first
  return Number(minor) > Math.max(...Object.keys(patches).map(Number))
}

/** Returns the major and minor version as one comparable number. */
export function minorOf(version: string): number {
  const [, major, minor] = /^v(\d+)\.(\d+)\./.exec(version) ?? []
  return Number(major) * 1000 + Number(minor)
}
