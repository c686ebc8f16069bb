/** Checks rule 27: every server can decrypt the current bucket and webhook, and no other node has a copy. */
import { bytesToHex, utf8ToBytes } from '@noble/hashes/utils.js'
import type { Plan } from '../../src/core/plan/plan.ts'
import { SEALED_NAMES, type SealedName, sealedContext } from '../../src/core/plan/sealed-settings.ts'
import type { World } from '../engine/world.ts'
import type { Oracle, Violate } from './watch.ts'

/** Returns the different values of a setting that a plan's servers have. */
const idsIn = ({ members, secrets }: Plan, name: SealedName): (string | undefined)[] => {
  const servers = members.filter(({ role }) => role === 'server')
  return [...new Set(servers.map(({ id }) => secrets.find(({ node }) => node === id)?.copies?.[name]?.id))]
}

export const createSealedSettingOracle = (violate: Violate, world: () => World): Oracle => ({
  persisted(id, { certified }, before) {
    const previous = before?.certified
    if (certified === null || previous == null || certified === previous) return
    const { plan } = certified
    if (![plan, previous.plan].some(({ secrets }) => secrets.some(({ copies }) => copies !== undefined)))
      return
    for (const { node } of plan.secrets)
      if (!plan.members.some((member) => member.id === node && member.role === 'server'))
        violate(27, `${node} is no server, and has copies in plan ${certified.index}`)
    const isNext = certified.index === previous.index + 1 && plan.era === previous.plan.era
    const last = JSON.stringify(previous.plan.history.at(-1))
    const known = plan.history.findLastIndex((line) => JSON.stringify(line) === last)
    const causes = plan.history.slice(known + 1).map(({ cause }) => cause)
    for (const name of SEALED_NAMES) {
      const ids = idsIn(plan, name)
      if (ids.length > 1) violate(27, `the servers have different values of the ${name}`)
      if (
        isNext &&
        !causes.some((cause) => cause.startsWith(`${name}-`)) &&
        ids[0] !== idsIn(previous.plan, name)[0]
      )
        violate(27, `the ${name} changes without a command`)
      const copy = plan.secrets.find(({ node }) => node === id)?.copies?.[name]
      const keys = world().machines.find((machine) => machine.keys.id === id)?.keys
      if (copy === undefined || keys === undefined) continue
      const value = keys.crypto.open(sealedContext(name, copy.id), copy.sealed)
      if (value === null || bytesToHex(value) !== bytesToHex(utf8ToBytes(copy.id)))
        violate(27, `${id} cannot decrypt the current ${name}`)
      if (!previous.plan.voters.includes(id)) world().counters.add('sealed settings passed to a new server')
    }
  },
})
