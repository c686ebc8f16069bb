/** Planted bugs for the disk encryption simulation. */
import type { Mutant } from './mutant.ts'

const bug = (name: string, file: string, from: string, to: string): Mutant => ({
  seedKind: 'disks',
  name: `disks: ${name}`,
  file: `../features/disk-encryption/${file}.ts`,
  from,
  to,
})

export const diskMutants: readonly Mutant[] = [
  bug('a key on another member counts as a binding', 'core/lock-out', 'disk.report === null ||', ''),
  bug(
    'a briefly failing last unlock server may leave',
    'core/lock-out',
    'departing.keeps?.includes(disk.id)',
    'mayUnlock(departing, disk)',
  ),
  bug('a live member may leave if its RPC fails', 'encrypted-disk', 'departing?.keeps === null', 'false'),
  bug(
    'a member that left during the check still counts',
    'encrypted-disk',
    'aliveById.has(member.id)',
    'true',
  ),
  bug('two evicted machines unbind from each other', 'core/unlock-servers', '? isMember :', '? true :'),
  bug('failed clear keys use up the key slots', 'luks', 'await this.removeSlots([])', ''),
  bug(
    'the last binding is dropped before the clear key is stored',
    'binder',
    'await this.#luks.addClearKey(paths.passphrase)',
    '{ await this.#luks.removeSlots(obsolete.map(({ slot }) => slot)); await this.#luks.addClearKey(paths.passphrase) }',
  ),
  bug(
    'a binding is dropped before its replacement works',
    'core/unlock-servers',
    'working.length > 0',
    'true',
  ),
  bug(
    'a partition leads to a stored clear key',
    'core/unlock-servers',
    'bindingsToRemove.length === bindings.length',
    'true',
  ),
  bug(
    'the key of an evicted machine is deleted',
    'core/unlock-servers',
    "owner) === 'revoked'",
    'owner) !== undefined',
  ),
  bug('the key of a revoked machine is kept', 'encrypted-disk', 'await this.#keys.deleteKeysOf(owner)', ''),
  bug(
    'a half-written Tang key is reused',
    'tang-keys',
    'existsSync(path))) continue',
    'existsSync(path))) return key',
  ),
  bug(
    'a reboot is never vetoed',
    'encrypted-disk',
    'if (await unlockWithServers',
    'if (true || await unlockWithServers',
  ),
  bug(
    'the daily test uses the wall clock',
    'binder',
    'this.#options = options',
    'this.#options = { ...options, clock: { monotonic: options.clock.now } }',
  ),
]
