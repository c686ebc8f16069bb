/** Generates pairs of commands that two operators run concurrently. The commands depend only on the seed. */
import { type Random, randomFrom } from '../../../sim/engine/random.ts'

export const OPERATORS = ['anna', 'ben'] as const
export const CLUSTERS = ['shop', 'depot'] as const
export type Operator = (typeof OPERATORS)[number]
export type ClusterName = (typeof CLUSTERS)[number]

export const APPS = ['till', 'menu']
export const VERSIONS = ['1', '2', '3']
export const GUEST_KEYS = ['a', 'b', 'c', 'd'].map((letter) => `12D3KooWH${letter.repeat(43)}`)
export const ABSENT = 'absent'

interface Intent {
  /** The arguments. The laptop replaces $CLUSTER, $FILES, $OWN_KEY, $KEY_FILE and $OTHER_ADDRESS. */
  readonly line: string
  /** The object that the command names, and the values that it may have afterwards. Absent for a mistake. */
  readonly effect?: { readonly object: string; readonly values: readonly string[] }
}

export interface Action extends Intent {
  readonly operator: Operator
  readonly cluster: ClusterName
  readonly mode: 'yes' | 'confirm' | 'decline' | 'dry run'
  /** The number of requests after which the operator's connection fails. */
  readonly interruptAfter: number | null
}

const sets = (line: string, object: string, ...values: string[]): Intent => ({
  line,
  effect: { object, values },
})

const removal = (key: string): Intent => sets(`operator remove ${key}`, `key ${key}`, ABSENT)

function keyChange(random: Random): Intent {
  const key = random.pick(GUEST_KEYS)
  return random.pick([
    sets(`operator add ${key}`, `key ${key}`, 'operator'),
    sets(`operator add ${key} --read-only`, `key ${key}`, 'reader'),
    removal(key),
  ])
}

function settingChange(random: Random): Intent {
  const number = random.between(20, 23)
  return random.pick([
    sets(`config set max_nodes ${number}`, 'maxNodes', `${number}`),
    sets(`config set replace_after ${number}m`, 'replaceAfterMs', `${number * 60_000}`),
    sets('config apply $FILES/thirty-nodes.yaml', 'maxNodes', '30'),
  ])
}

function appChange(random: Random): Intent {
  const [app, version] = [random.pick(['till', 'till', ...APPS]), random.pick(VERSIONS)]
  const apply = sets(`app apply $FILES/${version}/${app}.yaml`, `app ${app}`, version)
  return random.pick([
    apply,
    apply,
    sets(`app remove ${app}`, `app ${app}`, ABSENT),
    sets(`app rollback ${app}`, `app ${app}`, ...VERSIONS),
  ])
}

/** Commands that must be refused, even with --yes. */
const MISTAKES = [
  'config set max_ndoes 25',
  'config set replace_after 20x',
  'config apply $FILES/foreign-keys.yaml',
  'config remove operators $OWN_KEY',
  'operator remove $OWN_KEY',
  'operator add $OWN_KEY --read-only',
  'operator remove 12D3KooWaaa',
  'node remove ndoe-1',
  'app remove tlil',
  'app apply $FILES/blog/live.yaml',
  'context add --key $KEY_FILE $CLUSTER $OTHER_ADDRESS',
]

export function drawRounds(seed: number, count: number): Action[][] {
  const random = randomFrom(seed, 'two operators')
  const mistakes = random.shuffled(MISTAKES)
  let mistakeCount = 0
  const mistake = (): Intent => ({ line: mistakes[mistakeCount++ % mistakes.length] ?? '' })
  const kinds = [keyChange, settingChange, appChange, mistake]
  // Every run begins with a guaranteed conflict, in which the two operators remove different keys.
  const rounds: Action[][] = [
    OPERATORS.map((operator, at) => ({
      ...removal(GUEST_KEYS[at] ?? ''),
      operator,
      cluster: 'shop',
      mode: 'confirm',
      interruptAfter: null,
    })),
  ]
  while (rounds.length < count) {
    // Conflicts need similar commands on one cluster, so both operators usually share these choices.
    const [kind, cluster] = [random.pick(kinds), random.pick(CLUSTERS)]
    const draw = (operator: Operator): Action => {
      const previous = rounds.at(-1)
      if (previous && random.perMille(150))
        return { ...random.pick(previous), operator, interruptAfter: null }
      const intent = (random.perMille(750) ? kind : random.pick(kinds))(random)
      const withoutEffect = /^(config|app)/.test(intent.line) ? 'dry run' : 'decline'
      return {
        ...intent,
        operator,
        cluster: random.perMille(750) ? cluster : random.pick(CLUSTERS),
        mode: random.perMille(150) && intent.effect ? withoutEffect : random.pick(['yes', 'confirm']),
        interruptAfter: random.perMille(250)
          ? random.between(1, intent.line.startsWith('app') ? 12 : 5)
          : null,
      }
    }
    rounds.push(OPERATORS.map(draw))
  }
  return rounds
}
