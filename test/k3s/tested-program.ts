/**
 * Selects the program under test: the fake by default, or the real binary that K3S_BIN or K0S_BIN points to. A test is
 * listed as skipped if it requires a capability that the program lacks.
 */
import { execFileSync } from 'node:child_process'
import { constants } from 'node:fs'
import { describe, it, type TestContext } from 'vitest'
import { DISABLE_ADD_ONS, withoutKubelet } from '../../lab/k3s/without-kubelet.ts'
import { fileIn } from '../../lab/machines/real-program.ts'
import { releasesWithMissingFeature } from '../../src/core/kubernetes/releases.ts'
import { leaveOut } from '../left-out.ts'
import { TEST_LONG } from '../options.ts'

/**
 * What a test can require:
 * - `real` or `fake`: the program is the real one, or the fake, into which tests can inject failures.
 * - `node`: machines run a kubelet, and so have a Node.
 * - `containerd`: machines run real containers.
 * - `images`: the release's container images are available.
 * - `versions` and `minor`: a later version, or the next minor version, is available for upgrades.
 * - `rotation`: the program supports token rotation.
 * - `night`: long tests are enabled with TEST_LONG=1.
 */
export type Capability =
  'real' | 'node' | 'containerd' | 'fake' | 'versions' | 'minor' | 'rotation' | 'night' | 'images'

export interface TestedProgram {
  /** The start of the variables' names. */
  readonly prefix: 'K3S' | 'K0S'
  /** The path of the real binary, or null for the fake. */
  readonly binary: string | null
  /** The path of the binary to upgrade to, or null if there is none. */
  readonly next: string | null
  /** The binary of the next minor version, or null if there is none. */
  readonly nextMinor: string | null
  /** The path of the release's image archives, or null if kubelets need no images or pull them. */
  readonly images: string | null
  readonly has: readonly Capability[]
  /** The server arguments that disable what the lab cannot run, such as add-ons or the kubelet. */
  readonly serverArguments: readonly string[]
  /** The equivalent of `serverArguments` for the `distribution:` settings. */
  readonly settings: { readonly flannel?: 'none'; readonly args: readonly string[] }
}

type ServerArguments = Pick<TestedProgram, 'serverArguments' | 'settings'>
const serverArgumentsOf = (...args: string[]): ServerArguments => ({
  serverArguments: args,
  settings: { args },
})

/**
 * With K3S_BIN, servers run without a kubelet, unless K3S_NODES=1 says that this machine can run containerd
 * in a network namespace. K3S_BIN_NEXT is the next version. K3S_IMAGES is the release's archive of images,
 * for machines without a registry. K0S_… are the same for k0s.
 */
export function testedProgram(
  env: NodeJS.ProcessEnv,
  name: 'K3S' | 'K0S',
  argumentsWithoutKubelet: (binary: string) => ServerArguments,
  withKubelet: readonly string[] = [],
): TestedProgram {
  const binary = fileIn(env, `${name}_BIN`)
  const night: Capability[] = TEST_LONG ? ['night'] : []
  if (binary === null)
    return {
      prefix: name,
      binary: null,
      next: null,
      nextMinor: null,
      images: null,
      has: ['node', 'fake', 'versions', 'minor', 'rotation', ...night],
      ...serverArgumentsOf(),
    }
  const next = fileIn(env, `${name}_BIN_NEXT`)
  const nextMinor = fileIn(env, `${name}_BIN_NEXT_MINOR`)
  const output = execFileSync(binary, [name === 'K3S' ? '--version' : 'version'], { encoding: 'utf8' })
  const isOld = releasesWithMissingFeature('token-rotation', /v1\.\S+/.exec(output)?.[0] ?? null) !== null
  const more: Capability[] = [
    'real',
    ...(next === null ? [] : (['versions'] as const)),
    ...(nextMinor === null ? [] : (['minor'] as const)),
    ...(isOld ? [] : (['rotation'] as const)),
    ...night,
  ]
  const images = fileIn(env, `${name}_IMAGES`, constants.R_OK)
  if (images !== null) more.push('images')
  if (env[`${name}_NODES`] === '1')
    return {
      prefix: name,
      binary,
      next,
      nextMinor,
      images,
      has: ['node', 'containerd', ...more],
      ...serverArgumentsOf(...withKubelet),
    }
  return { prefix: name, binary, next, nextMinor, images, has: more, ...argumentsWithoutKubelet(binary) }
}

export const testedK3s = testedProgram(process.env, 'K3S', withoutKubelet, [DISABLE_ADD_ONS])

type ConditionalTest = (
  needs: readonly Capability[],
  name: string,
  test: (context: TestContext) => Promise<void>,
) => void

/** Defines a test that is skipped if a required capability is missing. */
export const itNeedsOn =
  (on: TestedProgram): ConditionalTest =>
  (needs, name, test) => {
    if (meets(on, needs, name)) it(name, test)
  }

/** Says how to get each capability. The k0s tests read the same variables with the prefix K0S. */
const SKIP_REASONS: Readonly<Record<Capability, string>> = {
  real: 'K3S_BIN',
  fake: 'K3S_BIN to be unset',
  node: 'K3S_NODES=1',
  containerd: 'K3S_BIN with K3S_NODES=1',
  images: 'K3S_IMAGES',
  versions: 'K3S_BIN_NEXT',
  minor: 'K3S_BIN_NEXT_MINOR',
  rotation: 'a K3S_BIN that can rotate tokens',
  night: 'TEST_LONG=1',
}

function meets({ has, prefix }: TestedProgram, needs: readonly Capability[], name: string): boolean {
  const missing = needs.filter((need) => !has.includes(need))
  const settings = missing.map((need) => SKIP_REASONS[need].replaceAll('K3S', prefix))
  if (missing.length > 0) leaveOut(name, settings.join(' and '))
  return missing.length === 0
}

export const itNeeds = itNeedsOn(testedK3s)

/** Skips the whole suite, including its setup, if a capability is missing. */
export const describeNeedsOn =
  (on: TestedProgram) =>
  (needs: readonly Capability[], name: string, tests: () => void): void => {
    if (meets(on, needs, name)) describe(name, tests)
  }

export const describeNeeds = describeNeedsOn(testedK3s)
