/**
 * The machines of a ledger run: real daemons with the fake k3s, A/B slots, and the layout that a factory reset expects of
 * muster's OS image. They have no route out of the lab and no name server, and this computer's root is read-only for them.
 */
import { existsSync, globSync, readdirSync, rmSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { stringify } from 'yaml'
import { installK3s } from '../../k3s/install.ts'
import { newToken } from '../../machines/configuration.ts'
import { type ExecResult, type LabHost, succeeded } from '../../machines/host.ts'
import { createLab, type Lab } from '../../machines/lab.ts'
import { DISK_PATH, SHARED_PATH } from '../../machines/lab-machine.ts'
import { OriginServer } from '../../machines/origin.ts'
import type { MusterProgram } from '../../machines/program.ts'
import { until } from '../../machines/until.ts'
import type { LabView } from '../../machines/view.ts'
import { SLOTS_SETTINGS, type SlotMachines, slotMachines } from '../../slots/slot-machines.ts'
import { makeSystem } from '../../slots/system-image.ts'
import { MACHINES, OWN_FILE } from '../samples.ts'

/**
 * Switches to a root that can have /oem, and adds the marks of muster's image. The daemon then keeps its state in
 * /usr/local. The arguments are the directories that must stay visible: the checkout, and that of the daemon's Node.
 */
const BOOT = `
mount -t tmpfs tmpfs /mnt
for path in /*; do
  case $path in /dev | /mnt | /oem) continue ;; esac
  if [ -L "$path" ]; then cp -P "$path" /mnt; elif [ -d "$path" ]; then mkdir "/mnt$path"; mount --rbind "$path" "/mnt$path"; fi
done
mkdir -p /mnt/old /mnt/mnt /mnt/oem /mnt/dev/net /mnt/dev/disk/by-partlabel/persistent ${DISK_PATH}/oem ${DISK_PATH}/local
for device in null zero random urandom net/tun; do touch /mnt/dev/$device; mount --bind /dev/$device /mnt/dev/$device; done
ln -s /proc/self/fd /mnt/dev/fd
ln -s /proc/self/fd/0 /mnt/dev/stdin
mount --bind ${DISK_PATH}/oem /mnt/oem
mount --bind ${DISK_PATH}/local /mnt/usr/local
mount -t tmpfs tmpfs /mnt/tmp
for path in /mnt/usr /mnt/root /mnt/var; do mount -o remount,bind,ro $path; done
for path; do
  case $path in /mnt/* | /tmp/*) mkdir -p "/mnt$path" && mount --bind "$path" "/mnt$path" ;; esac
done
pivot_root /mnt /mnt/old
umount -l /old
mkdir -p /run/cos /etc/initramfs-tools/scripts /etc/muster
touch /etc/initramfs-tools/scripts/reset
rm -f /etc/resolv.conf
echo 'nameserver 127.0.0.1' >/etc/resolv.conf`

/** What a factory reset erases, as patterns in the machine's directory in the lab. No path of this computer can match. */
const ERASED = [
  'disk/local',
  'disk/oem/factory-reset',
  'own/_var_{lib,log}/upper/*',
  'own/_etc/upper/{rancher,muster/.muster-state-disk}',
]

const STORAGE = 'own/_var_lib/upper/rancher/k3s/storage'

const k3sVersion = (patch: number): string => `v1.33.${10 + patch}+k3s1`

export class LedgerSite {
  readonly lab: Lab
  /** The cluster's machines, excluding the web server. */
  readonly hosts: readonly LabHost[]
  readonly #machines: SlotMachines
  readonly #visiblePaths: readonly string[]
  /** The machines that boot with an empty disk, and the token that each then has. */
  readonly #installing = new Map<LabHost, string>()
  readonly #poweredOff = new Set<LabHost>()
  /** The machines that are rebooting at muster's request. */
  readonly #rebooting = new Set<LabHost>()
  #origin: OriginServer | null = null
  #releases = 0

  private constructor(lab: Lab, program: MusterProgram) {
    this.lab = lab
    this.#visiblePaths = [join(import.meta.dirname, '../../..'), dirname(program.argv[0])]
    this.hosts = [...lab.hosts]
    this.#machines = slotMachines({
      lab,
      system: makeSystem(join(lab.directory, 'os-0.img'), { version: 'os-0', diesOn: [] }),
      upArguments: () => [],
      installFiles: (disk, _version, host) => this.#prepareBoot(host, disk),
      onReboot: (host) => this.#rebooting.add(host),
      onBoot: (host) => this.#rebooting.delete(host),
    })
  }

  /** Creates the machines and starts their daemons. The caller must call {@link destroy}. */
  static async create(program: MusterProgram): Promise<LedgerSite> {
    const ownDirectories = ['/etc', '/var/lib', '/var/log']
    const lab = await createLab({ name: 'ledger', hosts: MACHINES, config: '', program, ownDirectories })
    const site = new LedgerSite(lab, program)
    try {
      await installK3s(join(lab.directory, 'shared/bin/k3s'), { version: k3sVersion(0) })
      const token = await newToken(program, MACHINES)
      for (const host of site.hosts) site.#installing.set(host, token)
      await Promise.all(site.hosts.map((host) => site.#machines.start(host)))
      return site
    } catch (error) {
      await site.destroy()
      throw error
    }
  }

  async destroy(): Promise<void> {
    await this.#machines.stop().finally(() => this.lab.destroy())
  }

  isOn(host: LabHost): boolean {
    return this.#machines.running(host) !== null
  }

  /** Returns the status of each machine that answers. */
  async view(): Promise<LabView> {
    const all = this.hosts.map(async (host) => {
      // A machine that has just lost its power has no socket.
      const status = await host.status().catch(() => null)
      return status === null ? [] : [[host.index, status] as const]
    })
    return new Map((await Promise.all(all)).flat())
  }

  muster(host: LabHost, words: readonly string[], timeoutMs: number): Promise<ExecResult> {
    return host.muster(words, { timeoutMs, env: { HOME: '/tmp', NODE_COMPILE_CACHE: `${DISK_PATH}/cache` } })
  }

  async powerOff(host: LabHost): Promise<void> {
    if (this.#poweredOff.has(host)) return
    while (this.#rebooting.has(host))
      await until(`${host.name} has rebooted`, () => !this.#rebooting.has(host))
    this.#poweredOff.add(host)
    await this.#machines.cutPower(host)
  }

  async powerOn(host: LabHost): Promise<void> {
    if (this.#poweredOff.delete(host)) await this.#machines.restorePower(host)
  }

  /** Starts the daemon again after a stop. */
  startDaemon(host: LabHost): Promise<void> {
    return this.#machines.startDaemon(host)
  }

  /** Erases the volumes of a machine that is off, with muster's files beside them. */
  eraseVolumes(host: LabHost): void {
    const storage = join(this.lab.directory, `host-${host.index}`, STORAGE)
    for (const name of readdirSync(storage)) rmSync(join(storage, name), { recursive: true })
  }

  /** Reboots the machine with an empty disk, so that it joins as a new machine. */
  async reinstall(host: LabHost, token: string): Promise<void> {
    await this.powerOff(host)
    this.#installing.set(host, token)
    await this.powerOn(host)
  }

  async configure(host: LabHost, token: string): Promise<void> {
    const input = stringify({ muster: { token, settle: '2s', os: SLOTS_SETTINGS } })
    await succeeded(host.exec(['sh', '-ec', `umask 077; cat >${OWN_FILE}; sync -f ${OWN_FILE}`], { input }))
  }

  /** Publishes the next patch release of k3s, and returns its path on the machines. */
  async nextK3s(): Promise<string> {
    const name = `k3s-${++this.#releases}`
    await installK3s(join(this.lab.directory, 'shared', name), { version: k3sVersion(this.#releases) })
    return `${SHARED_PATH}/${name}`
  }

  /** Publishes a new OS image, and returns the arguments for `muster upgrade`. */
  async nextImage(): Promise<string[]> {
    const version = `os-${++this.#releases}`
    const image = makeSystem(join(this.lab.directory, `${version}.img`), { version, diesOn: [] })
    this.#origin ??= await OriginServer.start(this.lab)
    const { url } = await this.#origin.publish(image.path, `${version}.img`)
    return [`${url}@sha256:${image.digest}`, '--named', version]
  }

  async #prepareBoot(host: LabHost, disk: string): Promise<void> {
    const token = this.#installing.get(host)
    this.#installing.delete(host)
    if (token !== undefined || existsSync(join(disk, 'oem/factory-reset'))) {
      const home = dirname(disk)
      for (const path of globSync(ERASED, { cwd: home })) rmSync(join(home, path), { recursive: true })
      await this.lab.sync(host)
    }

    await succeeded(host.exec(['sh', '-ec', BOOT, 'boot', ...this.#visiblePaths]))

    if (token !== undefined) await this.configure(host, token)
  }
}
