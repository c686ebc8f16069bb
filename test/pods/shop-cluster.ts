/**
 * Four machines with the real k3s and the example shop, for tests that change roles and members. Machines are
 * identified by their status, because a machine's name in the cluster can differ from its host name.
 */
import { existsSync } from 'node:fs'
import { ADDRESS, eventually, type RealParts, Shop } from '../../lab/bench/apps/shop.ts'
import { type Setting, withLab } from '../../lab/bench/setting.ts'
import { supplyAddOns, WITH_ADD_ONS, WITHOUT_METRICS } from '../../lab/k3s/with-add-ons.ts'
import { type LabHost, outputOf, pathOn } from '../../lab/machines/host.ts'
import { DISK_PATH } from '../../lab/machines/lab-machine.ts'
import { findProgram } from '../../lab/machines/program.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { TIMEOUT_MS } from '../e2e/cluster.ts'

const MACHINES = 4
const REBOOT_REQUEST = '/run/reboot-requested'

/**
 * Adds what a factory reset requires of muster's OS image. The machine gets a root directory of its own, so that the
 * test host's root gets no /oem. Its `reboot` only leaves a file, and comes first in the daemon's PATH.
 */
const IMAGE_LAYOUT = `
new=/run/root
mkdir $new
mount -t tmpfs -o mode=755 tmpfs $new
mount --make-unbindable $new
for path in /*; do
  if [ -L "$path" ]; then cp -P "$path" $new; continue; fi
  if [ ! -d "$path" ] || [ "$path" = /dev ] || [ "$path" = /oem ]; then continue; fi
  mkdir $new"$path"
  mount --rbind "$path" $new"$path"
done
cp -ax /dev $new/dev
for path in /dev/pts /dev/shm; do mount --rbind $path $new$path; done
mkdir -p $new/old $new/oem $new/dev/disk/by-partlabel /run/cos /etc/initramfs-tools/scripts ${DISK_PATH}/local/sbin
rm -f $new/dev/disk/by-partlabel/persistent
touch $new/dev/disk/by-partlabel/persistent /etc/initramfs-tools/scripts/reset
printf '#!/bin/sh\\n: >${REBOOT_REQUEST}\\n' >${DISK_PATH}/local/sbin/reboot
chmod +x ${DISK_PATH}/local/sbin/reboot
mount --bind ${DISK_PATH}/local $new/usr/local
mount --make-private $new
pivot_root $new $new/old
umount -l /old`

export class ShopCluster {
  readonly shop: Shop
  readonly #setting: Setting
  readonly #parts: RealParts
  /** The machines that have left the cluster and are powered off. */
  readonly #departed = new Set<LabHost>()

  constructor(setting: Setting, parts: RealParts) {
    this.shop = new Shop(setting, parts)
    this.#setting = setting
    this.#parts = parts
  }

  get members(): LabHost[] {
    return this.shop.machines.filter((host) => !this.#departed.has(host))
  }

  /** Returns the machine's most recent status. */
  statusOf(host: LabHost): StatusDocument {
    const status = this.#setting.watch.view.get(host.index)
    if (status === undefined) throw new Error(`the daemon of ${host.name} does not answer`)
    return status
  }

  nameOf(host: LabHost): string {
    return this.statusOf(host).self.name
  }

  /** Returns a member with this role, other than `except`. */
  find(role: 'server' | 'agent', except?: LabHost): Promise<LabHost> {
    return eventually(`a machine has the role ${role}`, () =>
      this.members.find((host) => host !== except && this.statusOf(host).self.role === role),
    )
  }

  holder(): Promise<LabHost> {
    return eventually('a server holds the shared address', () =>
      this.members.find((host) => this.statusOf(host).cluster.address?.holder === this.nameOf(host)),
    )
  }

  muster(host: LabHost, ...words: string[]): Promise<string> {
    return outputOf(host.muster(words, { timeoutMs: TIMEOUT_MS }))
  }

  /** Runs `muster node COMMAND NAME…` on a server other than `target`. */
  async nodeCommand(command: string, target: LabHost, ...others: LabHost[]): Promise<void> {
    const names = [target, ...others].map((host) => this.nameOf(host))
    await this.muster(await this.find('server', target), 'node', command, ...names, '--yes')
  }

  async changeRole(host: LabHost, role: 'server' | 'agent'): Promise<void> {
    await this.nodeCommand(role === 'server' ? 'promote' : 'demote', host)
    await eventually(`${host.name} has the role ${role}`, () => this.statusOf(host).self.role === role)
  }

  /** Runs a command that starts a rollout, and waits until the rollout is done. */
  async rollOut(host: LabHost, ...words: string[]): Promise<void> {
    const previous = this.statusOf(host).rollout?.number
    await this.muster(host, ...words, '--yes')

    const { state, reason } = await eventually('the rollout ends', () => {
      const { rollout } = this.statusOf(host)
      return rollout !== null && rollout.number !== previous && rollout.state !== 'running' && rollout
    })
    if (state !== 'done') throw new Error(`the rollout is ${state}: ${reason}`)
  }

  async untilRebootRequested(host: LabHost): Promise<void> {
    await eventually(`${host.name} runs \`reboot\``, () => existsSync(pathOn(host, REBOOT_REQUEST)))
  }

  async reboot(host: LabHost): Promise<void> {
    await this.shop.lab.halt(host)
    await this.shop.lab.powerOn(host)
    await this.#boot(host)
  }

  /** Waits until the other members no longer list this node, and then cuts the power of its machine. */
  async powerOffOnceRemoved(host: LabHost, id: string): Promise<void> {
    this.#departed.add(host)
    await eventually(`${host.name} is no longer a member`, () =>
      this.members.every((member) =>
        this.statusOf(member).nodes.every((node) => node.id !== id || node.role === 'pending'),
      ),
    )
    await this.shop.lab.powerOff(host)
  }

  /** Waits until no operation is in progress, all members are ready, and the shop has all its replicas. */
  async untilSettled(): Promise<void> {
    await eventually('the disruption lock is free', () =>
      this.members.every((host) => this.statusOf(host).act === null),
    )
    await this.shop.untilWell(this.members.length)
  }

  /** Reinstalls the machines that have left, and promotes or demotes machines until there are this many servers. */
  async restore(servers: number): Promise<void> {
    const { lab } = this.shop
    for (const host of this.#departed) {
      lab.wipe(host)
      await lab.powerOn(host)
      await supplyAddOns(lab, this.#parts.images, [host])
      await this.#boot(host)
      this.#departed.delete(host)
    }

    const countServers = (): number => this.shop.status().nodes.filter(({ role }) => role === 'server').length
    await this.untilSettled()
    while (countServers() !== servers) {
      if (countServers() < servers) await this.changeRole(await this.find('agent'), 'server')
      else await this.changeRole(await this.find('server', await this.holder()), 'agent')
      await this.untilSettled()
    }
  }

  async start(): Promise<void> {
    for (const host of this.members) await outputOf(host.exec(['sh', '-ec', IMAGE_LAYOUT]))
    await this.shop.start()
  }

  async #boot(host: LabHost): Promise<void> {
    await outputOf(host.exec(['sh', '-ec', IMAGE_LAYOUT]))
    await host.startDaemon()
  }
}

export async function withShopCluster(
  parts: RealParts,
  use: (cluster: ShopCluster) => Promise<void>,
  openApps = ({ shop }: ShopCluster): Promise<void> => shop.open(['shop']),
): Promise<void> {
  const agent = { args: WITH_ADD_ONS.filter((flag) => flag !== WITHOUT_METRICS) }
  const options = {
    more: { address: ADDRESS, os: { slots: 'none' } },
    settings: { bin: parts.k3s, args: WITH_ADD_ONS, agent },
  }
  const run = async (setting: Setting): Promise<void> => {
    const cluster = new ShopCluster(setting, parts)
    await cluster.start()
    await openApps(cluster)
    await use(cluster)
  }
  await withLab({ program: await findProgram() }, MACHINES, 'k3s', run, options)
}
