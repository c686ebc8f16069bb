/**
 * The steps of a ledger run. A step names machines by their roles, because the volume and its backups move. As text, a
 * step is `ACTION[:TARGET][/off=ROLE|/cut=ROLE]`, such as `node-remove:backup/off=other`.
 */
import * as z from 'zod'
import { type Random, randomFrom } from '../../../sim/engine/random.ts'

/** The machine that has the volume, another that has its newest backup, one that has neither, and any agent. */
const ROLES = ['volume', 'backup', 'other', 'agent'] as const
export type Role = (typeof ROLES)[number]

/** The actions that take a machine out of the cluster or of the datastore. */
const DEPARTURES = ['node-remove', 'node-replace', 'node-demote', 'node-reset', 'reset'] as const
/** These actions erase a machine's disk without a warning, and then remove or replace its membership. */
const DESTRUCTIONS = ['destroy-and-remove', 'destroy-and-replace'] as const

/** These happen to the app while it has a standby, without a command of muster's. See incidents.ts. */
const INCIDENTS = [
  'power-cut',
  'clean-stop',
  'clean-reboot',
  'cordon',
  'drain',
  'data-disk-loss',
  'claim-delete',
] as const
export type Incident = (typeof INCIDENTS)[number]

export const ACTIONS = [
  ...DEPARTURES,
  ...DESTRUCTIONS,
  ...INCIDENTS,
  'node-promote',
  'volume-save',
  'volume-move',
  'volume-restore',
  'volume-restore-older',
  'volume-get',
  'volume-list',
  'snapshot-save',
  'snapshot-restore',
  'app-remove',
  'app-rollback',
  'token-rotate',
  'k3s-upgrade',
  'os-upgrade',
] as const
export type Action = (typeof ACTIONS)[number]

const stepSchema = z.object({
  action: z.enum(ACTIONS),
  /** The machine that leaves, or to which the volume moves. The default is any machine but the volume's. */
  target: z.enum(ROLES).optional(),
  /** A machine loses its power before the command (`off`) or while it runs (`cut`), and returns afterwards. */
  outage: z.object({ kind: z.enum(['off', 'cut']), role: z.enum(ROLES) }).optional(),
})
export type LedgerStep = z.infer<typeof stepSchema>

/** The actions that a round has more than once, because the others depend on them. */
const REPEATED: readonly Action[] = [
  'volume-save',
  'volume-save',
  'volume-move',
  'snapshot-save',
  'snapshot-restore',
]
const OUTAGES_PER_MILLE = 300

const isOneOf = (actions: readonly Action[], action: Action): boolean => actions.includes(action)

/** Whether a machine leaves or fails in this step, which only a cluster with three servers tolerates. */
export const needsThreeServers = ({ action, outage }: LedgerStep): boolean =>
  outage !== undefined || isOneOf([...DEPARTURES, ...DESTRUCTIONS, ...INCIDENTS], action)

/** Each round has every action. `app-rollback` comes at most two steps after `app-remove`, so the app mostly runs. */
export function drawLedgerSteps(seed: number, rounds: number): LedgerStep[] {
  const random = randomFrom(seed, 'ledger steps')
  const round = (): Action[] => {
    const actions: Action[] = random.shuffled(
      [...ACTIONS, ...REPEATED].filter((action) => action !== 'app-rollback'),
    )
    return actions.toSpliced(actions.indexOf('app-remove') + random.between(1, 3), 0, 'app-rollback')
  }
  return Array.from({ length: rounds }, round)
    .flat()
    .map((action) => drawStep(action, random))
}

function drawStep(action: Action, random: Random): LedgerStep {
  const drawRole = (): Role => random.pick(['volume', 'volume', 'backup', 'backup', 'other'])
  // A second failure beside a destroyed machine would cost the quorum.
  if (isOneOf(DESTRUCTIONS, action)) return { action, target: drawRole() }
  if (isOneOf(INCIDENTS, action)) return { action }

  return {
    action,
    ...(isOneOf(DEPARTURES, action) && { target: drawRole() }),
    ...(random.perMille(OUTAGES_PER_MILLE) && {
      outage: { kind: random.pick(['off', 'cut']), role: drawRole() },
    }),
  }
}

export const ledgerStepText = ({ action, target, outage }: LedgerStep): string =>
  `${action}${target ? `:${target}` : ''}${outage ? `/${outage.kind}=${outage.role}` : ''}`

/** Parses steps that are separated by white space. */
export function parseLedgerSteps(text: string): LedgerStep[] {
  return (text.match(/\S+/g) ?? []).map((word) => {
    const [, action, target, kind, role] = /^([^:/]+)(?::(\w+))?(?:\/(\w+)=(\w+))?$/.exec(word) ?? []
    const step = stepSchema.safeParse({
      action,
      ...(target && { target }),
      ...(kind && { outage: { kind, role } }),
    })
    if (!step.success) throw new Error(`${word} is not a step: ${z.prettifyError(step.error)}`)
    return step.data
  })
}
