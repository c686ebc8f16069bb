/**
 * Machines that boot a cloud image with the real systemd and cloud-init. cloud-init has only the NoCloud
 * datasource, and the LAN has no router. A web server on the LAN serves muster, k3s and an apt repository.
 */
import { cpSync, globSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { basename, dirname, join } from 'node:path'
import { execa } from 'execa'
import { createLab, type Lab } from '../machines/lab.ts'
import { SHARED_PATH } from '../machines/lab-machine.ts'
import { OriginServer, type Published } from '../machines/origin.ts'
import { until } from '../machines/until.ts'
import { DebianMachine } from '../manual/debian-machine.ts'
import { type CloudImage, cloudImage } from './image.ts'

const ROOT = join(import.meta.dirname, '../..')
const SEED = '/var/lib/cloud/seed/nocloud'

/** The lab has configured the network and the disk, and the image has no SSH server and no locales. */
const CLOUD_SETTINGS = `datasource_list: [NoCloud]
network: {config: disabled}
growpart: {mode: 'off'}
resize_rootfs: false
apt: {preserve_sources_list: true}
locale: false
ssh_genkeytypes: []
ssh: {emit_keys_to_console: false}
no_ssh_fingerprints: true
`

export interface Instance {
  readonly userData: string | Uint8Array
  /** The image's /etc/machine-id. With `uninitialized`, systemd applies its presets at the first boot. */
  readonly machineId: string
  readonly hostName?: string
  /** A script that changes the image before its first boot. */
  readonly customize?: string
}

export class Cloud {
  readonly lab: Lab
  readonly origin: OriginServer
  readonly debianPackage: Published
  readonly tarball: Published
  readonly #image: CloudImage
  readonly #running = new Map<DebianMachine, () => Promise<void>>()

  /** Serves the packages that `npm run build` has left in dist. */
  static async open(): Promise<Cloud> {
    const image = await cloudImage()
    const program = { argv: ['/bin/false'], bundle: null } as const
    const lab = await createLab({ name: 'cloud', hosts: 0, config: '', program })
    const origin = await OriginServer.start(lab)
    for (const name of readdirSync(image.repository).filter((each) => /^Packages$|\.deb$/.test(each)))
      await origin.publish(join(image.repository, name), name)
    const { version } = JSON.parse(readFileSync(join(ROOT, 'package.json'), 'utf8'))
    const publish = (suffix: string): Promise<Published> => {
      const pattern = join(ROOT, `dist/muster[_-]${version}[_-]*${suffix}`)
      return origin.publish(globSync(pattern)[0] ?? pattern, `muster${suffix}`)
    }
    return new Cloud(lab, origin, image, await publish('.deb'), await publish('.tar.gz'))
  }

  private constructor(
    lab: Lab,
    origin: OriginServer,
    image: CloudImage,
    debianPackage: Published,
    tarball: Published,
  ) {
    this.lab = lab
    this.origin = origin
    this.#image = image
    this.debianPackage = debianPackage
    this.tarball = tarball
  }

  /** Runs `muster user-data` on a file with this text. `options` override the package's URL and checksum. */
  async userData(text: string, ...options: string[]): Promise<string> {
    const file = join(this.lab.directory, 'my-cluster.yaml')
    writeFileSync(file, text, { mode: 0o600 })
    const { url, checksum } = this.debianPackage
    const argv = ['user-data', file, '--url', url, '--checksum', checksum, ...options]
    return `${(await execa(process.execPath, [join(ROOT, 'dist/muster.mjs'), ...argv])).stdout}\n`
  }

  /** Starts tinyproxy on the web server's host. Returns its URL, which includes a password. */
  async startProxy(): Promise<string> {
    const { host } = this.origin
    const settings = `Port 3128\nListen ${host.address}\nBasicAuth shop secret\nLogFile "${SHARED_PATH}/proxy.log"\n`
    writeFileSync(join(this.lab.directory, 'shared/proxy.conf'), settings)
    host.spawn(['tinyproxy', '-d', '-c', `${SHARED_PATH}/proxy.conf`])
    await until(
      'the proxy listens',
      async () => (await host.exec(['ss', '-Hltn', 'sport = :3128'])).stdout !== '',
    )
    return `http://shop:secret@${host.address}:3128`
  }

  /** Returns a machine that is still switched off. */
  async create({ userData, machineId, hostName, customize = '' }: Instance): Promise<DebianMachine> {
    const host = await this.lab.addHost()
    const { root } = this.#image
    const machine = new DebianMachine(this.lab, host, root)
    mkdirSync(machine.outside('/'))
    await execa('cp', ['-a', join(root, 'etc'), join(root, 'var'), machine.outside('/')])
    const files = {
      [`${SEED}/user-data`]: userData,
      [`${SEED}/meta-data`]: `instance-id: ${host.name}\nlocal-hostname: ${hostName ?? host.name}\n`,
      '/etc/cloud/cloud.cfg.d/99-lab.cfg': CLOUD_SETTINGS,
      // In a container with cgroup v1, systemd can miss the exit of a failed unit's last process.
      '/etc/systemd/system/cloud-.service.d/lab.conf': '[Service]\nTimeoutStopSec=10\n',
      '/root/customize-image': `rm -f /etc/systemd/system-generators/cloud-init-generator /var/lib/dbus/machine-id
        systemctl mask systemd-networkd.service systemd-networkd.socket systemd-networkd-wait-online.service
        systemctl mask systemd-pstore.service fstrim.timer apt-daily.timer apt-daily-upgrade.timer
        echo nameserver 127.0.0.1 >/etc/resolv.conf
        echo 'deb [trusted=yes] ${new URL(this.debianPackage.url).origin} ./' >/etc/apt/sources.list
        ${customize}
        printf '${machineId === '' ? '' : `${machineId}\\n`}' >/etc/machine-id`,
    }
    for (const [path, content] of Object.entries(files)) {
      mkdirSync(dirname(machine.outside(path)), { recursive: true })
      writeFileSync(machine.outside(path), content)
    }
    this.#running.set(machine, () => this.lab.halt(host))
    return machine
  }

  async boot(instance: Instance): Promise<DebianMachine> {
    const machine = await this.create(instance)
    await machine.switchOn()
    return machine
  }

  /** Stops all machines, and saves their logs in dist/cloud. */
  async stopMachines(): Promise<void> {
    for (const [machine, halt] of this.#running) {
      this.#running.delete(machine)
      machine.stayOff()
      await halt()
      const logs = join(ROOT, 'dist/cloud', basename(this.lab.directory), machine.name)
      cpSync(machine.outside('/var/log'), logs, {
        recursive: true,
        filter: (path) => /\/var\/log(\/cloud-init.*)?$/.test(path),
      })
      writeFileSync(join(logs, 'journal.log'), await machine.journal())
    }
  }
}
