/** Checks rule 22: no machine is locked out. The checks read headers and key files, never the daemons' reports. */
import { DISK_PATHS, type Machine, type Sealed, TANG, type Token } from './world.ts'

const tokensOf = ({ tokens }: Machine, type: string): Token[] =>
  [...tokens.values()].filter((token) => token.type === type)

const hasClearKey = (machine: Machine): boolean =>
  tokensOf(machine, 'muster-clear').some(
    ({ keyslots, passphrase }) => machine.slots.get(`${keyslots}`) === passphrase,
  )

/** Returns the contents of the tokens whose key slots are intact. */
const bindingsOf = (machine: Machine, type = 'muster-binding'): Sealed[] =>
  tokensOf(machine, type).flatMap(({ keyslots, jwe = '' }) => {
    const sealed: Sealed = JSON.parse(jwe)
    return machine.slots.get(`${keyslots}`) === sealed.passphrase ? [sealed] : []
  })

export const canBootNow = (machine: Machine): boolean =>
  hasClearKey(machine) || bindingsOf(machine).some((binding) => machine.canDecrypt(binding))

const isGone = ({ world }: Machine, id: string): boolean => (world.whyLeft(id) ?? 'dead') !== 'dead'

/** Returns the servers that unlock the disk when there are no faults. */
export const unlockServersOf = (machine: Machine): string[] =>
  bindingsOf(machine).flatMap(({ server, secret }) => {
    if (server === TANG) return server
    const other = machine.world.machine(server)
    return !isGone(machine, server) && other.lan === machine.lan && other.hasSecret(secret) ? server : []
  })

const isUnlockable = (machine: Machine): boolean =>
  hasClearKey(machine) || unlockServersOf(machine).length > 0

/** A machine cannot know immediately that an unlock server has left, so such a binding still counts. */
const hasKey = (machine: Machine): boolean =>
  isUnlockable(machine) || bindingsOf(machine).some(({ server }) => isGone(machine, server))

/** Applies one write to a header or key file, and checks the state that a power cut would now leave. */
export function checkWrite(writer: Machine, write: () => void): void {
  const { world, id } = writer
  // A machine that has left stores no clear key, so it may drop a last binding that no longer works.
  const covered = world.machines.filter(
    (machine) =>
      world.whyLeft(machine.id) !== 'revoked' && (machine.hasEverLeft ? isUnlockable : hasKey)(machine),
  )
  const hadClearKey = hasClearKey(writer)
  write()
  for (const machine of covered)
    world.require(hasKey(machine), `${id} destroyed the last key of ${machine.id}`)
  if (writer.daemon === null) return
  world.require(bindingsOf(writer, 'muster-recovery').length === 1, `${id} destroyed its recovery slot`)
  if (hadClearKey || !hasClearKey(writer)) return
  world.log(id, 'clear key stored')
  world.require(
    bindingsOf(writer).every(({ server }) => server !== TANG && world.machine(server).hasEverLeft),
    `${id} stored a clear key although it still has an unlock server`,
  )
}

export const dependsOn = (machine: Machine, leaver: Machine): boolean =>
  !hasClearKey(machine) && [...new Set(unlockServersOf(machine))].join() === leaver.id

export const canBind = ({ world, id, lan, usesTang }: Machine): boolean =>
  usesTang || world.members.some((other) => other.id !== id && other.lan === lan)

/** Checks a running member after all faults have ended. */
export function checkConverged(machine: Machine): void {
  const { world, id } = machine
  world.require(canBootNow(machine), `${id} cannot boot after all faults have ended`)
  world.require(!canBind(machine) || !hasClearKey(machine), `${id} stays unprotected`)
  world.require(machine.slots.size === machine.tokens.size, `${id} leaks key slots`)
  for (const { server } of bindingsOf(machine))
    world.require(!isGone(machine, server), `${id} stays bound to ${server}, which has left`)
  for (const file of machine.directory(DISK_PATHS.tang).keys())
    world.require(
      world.whyLeft(file.replace(/\..*/, '')) !== 'revoked',
      `${id} keeps a revoked machine's key`,
    )
}
