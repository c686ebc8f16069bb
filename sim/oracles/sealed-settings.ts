/** Checks rule 27: every server can decrypt the current bucket and webhook, and no other node has a copy. */
import { bytesToHex, utf8ToBytes } from '@noble/hashes/utils.js'
import type { Plan } from '../../src/core/plan/plan.ts'
import {
  SEALED_NAMES,
  type SealedChange,
  type SealedName,
  sealedContext,
} from '../../src/core/plan/sealed-settings.ts'
import type { World } from '../engine/world.ts'
import type { Oracle, Violate } from './watch.ts'

/** Identifies a setting's value, or is null if the setting is absent. */
type ValueId = string | null

const copyOf = ({ secrets }: Plan, id: string, name: SealedName) =>
  secrets.find(({ node }) => node === id)?.copies?.[name]

/** Returns the different values of a setting that a plan's servers have. */
function idsIn(plan: Plan, name: SealedName): ValueId[] {
  const servers = plan.members.filter(({ role }) => role === 'server')
  return [...new Set(servers.map(({ id }) => copyOf(plan, id, name)?.id ?? null))]
}

/** Whether a sequence of the operator's commands leads from one value to the other. */
function isCommanded(changes: readonly SealedChange[], from: ValueId, to: ValueId): boolean {
  const reached = new Set([from])
  for (const id of reached)
    for (const { replaces, value } of changes) if (replaces === id) reached.add(value?.id ?? null)
  return reached.has(to)
}

export const createSealedSettingOracle = (violate: Violate, world: () => World): Oracle => ({
  persisted(id, { certified, eras }, before) {
    const { oracles, counters, machineOf } = world()
    const { sealedChanges } = oracles.commands
    const own = before?.certified
    if (sealedChanges.length === 0 || certified === null || certified === own) return
    const { plan, index } = certified
    for (const { node } of plan.secrets)
      if (!plan.members.some((member) => member.id === node && member.role === 'server'))
        violate(27, `${node} is no server, and has copies in plan ${index}`)
    // A recovery continues from the survivors' plan, which can be older than this node's.
    const previous = own?.plan.era === plan.era ? own : eras.at(-1)?.start.base
    for (const name of SEALED_NAMES) {
      const [current = null, ...others] = idsIn(plan, name)
      if (others.length > 0) violate(27, `the servers have different values of the ${name}`)
      const former = (previous && idsIn(previous.plan, name)[0]) ?? null
      const changes = sealedChanges.filter((change) => change.name === name)
      if (!isCommanded(changes, former, current)) violate(27, `the ${name} changes without a command`)
      const last = plan.history.findLast(({ cause }) => cause.startsWith(`${name}-`))
      const isUnchanged = last?.index === index && previous?.index === index - 1 && current === former
      if (last?.cause === `${name}-set` && (current === null || isUnchanged))
        violate(27, `the ${name} was set, but the servers lack the new value`)
      if (last?.cause === `${name}-removed` && current !== null)
        violate(27, `the ${name} was removed, but the servers still have it`)
      const copy = copyOf(plan, id, name)
      const keys = machineOf(id)?.keys
      if (copy === undefined || keys === undefined) continue
      const value = keys.crypto.open(sealedContext(name, copy.id), copy.sealed)
      if (value === null || bytesToHex(value) !== bytesToHex(utf8ToBytes(copy.id)))
        violate(27, `${id} cannot decrypt the current ${name}`)
      counters.add('sealed settings decrypted')
      if (own?.plan.voters.includes(id) === false) counters.add('sealed settings passed to a new server')
    }
  },
})
