/** Derives the steps from the seed alone. Each round covers every subcommand and every configuration key. */
import { type Random, randomFrom } from '../../sim/engine/random.ts'
import { allSubcommands, type CliCommand, drawLine, type Mode, NOT_DRAWN } from './commands.ts'
import { clusterKeys, keysForFiles, validValue } from './keys.ts'
import { MACHINES } from './samples.ts'

export type Step =
  | { readonly kind: 'type'; readonly machine: number; readonly words: readonly string[] }
  /** Edits the configuration file and restarts the daemon. Edits that `muster config check` rejects are dropped. */
  | {
      readonly kind: 'restart'
      readonly machine: number
      readonly how: 'stop' | 'kill' | 'power cut'
      readonly edits: Readonly<Record<string, unknown>>
    }
  /** Joins the last machine, whose configuration contains only the token from `muster token pin`. */
  | { readonly kind: 'join'; readonly machine: number }
  /** Powers the last machine off until its step `on`, unless it has become a server. */
  | { readonly kind: 'off' | 'on'; readonly machine: number }

export const INITIAL_MACHINES = MACHINES - 1
/** The machines whose files are edited. Machine 1 keeps first-day.yaml, and machine 2 keeps token-only.yaml. */
const EDITED = [3, MACHINES]

/** The number of steps of each kind per round. */
const EDITS = 4
const RESTARTS = 3
const CARELESS_CHANGES = 16
/** The number of steps that the last machine gets to join, before it may be powered off. */
const JOINING_STEPS = 10

/** Creates a step for a cluster with the given number of machines. */
type StepFactory = (machines: number) => Step

export async function drawSteps(seed: number, rounds: number): Promise<Step[]> {
  const random = randomFrom(seed, 'operator')
  const subcommands = (await allSubcommands()).filter(({ name }) => !(name in NOT_DRAWN))
  const factories = Array.from({ length: rounds }, () => random.shuffled(round(subcommands, random))).flat()
  const joinsAt = random.below(factories.length / rounds / 2)
  // The last machine is off for a quarter of the run, so that rollouts go on without it.
  const quarter = Math.floor(factories.length / 4)
  const offAt = joinsAt + random.between(JOINING_STEPS, quarter)
  const onAt = offAt + quarter
  const isAway = (at: number): boolean => at < joinsAt || (at >= offAt && at < onAt)
  return factories
    .map((factory, at) => factory(isAway(at) ? INITIAL_MACHINES : MACHINES))
    .toSpliced(onAt, 0, { kind: 'on', machine: MACHINES })
    .toSpliced(offAt, 0, { kind: 'off', machine: MACHINES })
    .toSpliced(joinsAt, 0, { kind: 'join', machine: MACHINES })
}

function round(subcommands: readonly CliCommand[], random: Random): StepFactory[] {
  const typed =
    (subcommand: CliCommand, mode: Mode, key?: string): StepFactory =>
    (machines) => ({
      kind: 'type',
      // An agent refuses most commands, so valid commands run on servers.
      machine: random.between(1, mode === 'careful' ? INITIAL_MACHINES : machines),
      words: drawLine(subcommand, mode, random, key),
    })
  const restart = (machine: number, keys: readonly string[]): Step => ({
    kind: 'restart',
    machine,
    how: random.pick(['stop', 'kill', 'power cut']),
    edits: Object.fromEntries(keys.map((key) => [key, validValue(key, random)])),
  })
  const changing = subcommands.filter(({ name }) => /^config (set|unset|add|remove)$/.test(name))
  const set = changing.filter(({ name }) => name === 'config set')
  const keys = random.shuffled(keysForFiles())
  const times = (count: number, factory: (index: number) => StepFactory): StepFactory[] =>
    Array.from({ length: count }, (_, index) => factory(index))
  return [
    ...subcommands.map((subcommand) => typed(subcommand, 'careful')),
    ...subcommands.filter(() => random.perMille(400)).map((subcommand) => typed(subcommand, 'careless')),
    ...set.flatMap((subcommand) => clusterKeys().map((key) => typed(subcommand, 'careful', key))),
    ...times(CARELESS_CHANGES, () => typed(random.pick(changing), 'careless')),
    ...times(RESTARTS, () => (machines) => restart(random.between(1, machines), [])),
    ...times(EDITS, (index) => (machines) => {
      const share = keys.filter((_key, at) => at % EDITS === index)
      return restart(random.pick(EDITED.filter((machine) => machine <= machines)), share)
    }),
  ]
}

/** Formats a step so that its command can be pasted into a shell. */
export function stepText(step: Step): string {
  const at = `node-${step.machine}`
  switch (step.kind) {
    case 'type':
      return `${at}$ muster ${step.words.map(quoted).join(' ')}`
    case 'restart': {
      const isEdited = Object.keys(step.edits).length > 0
      return `${at}: ${step.how} and start${isEdited ? `, with ${JSON.stringify(step.edits)} in its file` : ''}`
    }
    case 'join':
      return `${at}: joins with the pinned token`
    case 'off':
      return `${at}: is powered off, unless it is a server`
    case 'on':
      return `${at}: is powered on`
  }
}

const quoted = (word: string): string =>
  /^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`
