/** Tests the generated steps. test/e2e/random-operator.slow.test.ts runs them against real daemons. */
import { describe, expect, it } from 'vitest'
import { allSubcommands, NOT_DRAWN } from '../../../lab/operator/commands.ts'
import { clusterKeys, NOT_IN_FILES, validValue } from '../../../lab/operator/keys.ts'
import { drawSteps, type Step, stepText } from '../../../lab/operator/steps.ts'
import { randomFrom } from '../../../sim/engine/random.ts'
import { musterKeys } from '../../../src/config/merging/schema.ts'

const linesOf = (steps: readonly Step[]): string[] =>
  steps.flatMap((step) =>
    step.kind === 'type' ? [`${step.words.join(' ').replace(/^--cluster \w+ /, '')} `] : [],
  )

describe('the CLI fuzzer', () => {
  it('can generate a valid value for every configuration key', () => {
    const random = randomFrom(1, 'values')
    // Use several seeds, because each generated list or section has only some of its fields.
    for (const key of [...musterKeys(), ...clusterKeys()])
      for (let i = 0; i < 20; i++) expect(validValue(key, random), key).toBeDefined()
  })

  it('generates a call of every muster subcommand, except for explicitly excluded subcommands', async () => {
    const lines = linesOf(await drawSteps(1, 1))
    const names = (await allSubcommands()).map(({ name }) => name)
    const missing = names.filter((name) => !lines.some((line) => line.startsWith(`${name} `)))
    expect(missing.toSorted()).toEqual(Object.keys(NOT_DRAWN).toSorted())
  })

  it('generates a change for every cluster setting and every configuration file key that is not explicitly excluded from fuzzing', async () => {
    const steps = await drawSteps(1, 1)
    const sets = linesOf(steps).filter((line) => line.startsWith('config set '))
    expect(clusterKeys().filter((key) => !sets.some((line) => line.includes(` ${key} `)))).toEqual([])
    const written = steps.flatMap((step) => (step.kind === 'restart' ? Object.keys(step.edits) : []))
    const missing = musterKeys().filter((key) => !written.includes(key))
    expect(missing.toSorted()).toEqual(Object.keys(NOT_IN_FILES).toSorted())
  })

  it.each([1, 2, 3])(
    'keeps the last machine off for part of the run of seed %i, and gives it no step meanwhile',
    async (seed) => {
      const steps = await drawSteps(seed, 1)
      const [join, off, on] = ['join', 'off', 'on'].map((kind) =>
        steps.findIndex((step) => step.kind === kind),
      )
      const [powerOff, ...meanwhile] = steps.slice(off, on)
      expect(off).toBeGreaterThan(join ?? 0)
      expect(meanwhile.length).toBeGreaterThan(steps.length / 5)
      expect(meanwhile.filter(({ machine }) => machine === powerOff?.machine)).toEqual([])
    },
  )

  it('generates the same commands from the same seed, and different commands from another seed', async () => {
    expect(await drawSteps(7, 1)).toEqual(await drawSteps(7, 1))
    expect(await drawSteps(7, 1)).not.toEqual(await drawSteps(8, 1))
  })

  it('generates no command that refers to a host or path outside the test lab', async () => {
    const text = (await drawSteps(1, 20)).map(stepText).join('\n')
    const found = (pattern: RegExp): string[] => [...new Set([...text.matchAll(pattern)].map(([all]) => all))]
    const hosts = found(/(?<=:\/\/(\w+:\w+@)?)[\w.-]+(?=[:/]\d|\/)|\b\d+(\.\d+){3}\b(?!\/16)/g)
    expect(hosts).toContain('10.77.0.5')
    expect(hosts.filter((host) => !/^(10\.77\.0\.\d+|127\.0\.0\.1|0\.0\.0\.0)$/.test(host))).toEqual([])
    const paths = found(/(?<=[\s="'])\/[\w./-]*/g)
    expect(paths).toContain('/etc/muster/muster.yaml')
    // /ip4/ and /drawn/ are not file paths: they start a multiaddr and a protocol name.
    expect(paths.filter((path) => !/^\/(run|etc\/muster|ip4|drawn)\//.test(path))).toEqual([])
  })
})
