/**
 * The machines that the random operator works on: real daemons with K3S_BIN or the fake k3s, at their usual paths.
 * They have no route out of the lab and no name server, and this computer's root is read-only for them.
 */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { stringify } from 'yaml'
import { withKubelets } from '../k3s/provision.ts'
import { newToken } from '../machines/configuration.ts'
import type { ExecResult, LabHost } from '../machines/host.ts'
import { createLab, type Lab } from '../machines/lab.ts'
import { SHARED_PATH } from '../machines/lab-machine.ts'
import { OriginServer } from '../machines/origin.ts'
import type { MusterProgram } from '../machines/program.ts'
import { CONFIGURATIONS, FILES, FOLDER, HOME, MACHINES, OWN_FILE, REAL_K3S, RELEASES } from './samples.ts'
import { INITIAL_MACHINES } from './steps.ts'

/** PATH includes SHARED_PATH for `muster`, and FOLDER for `k3s`. */
const ENVIRONMENT = {
  PATH: `${SHARED_PATH}:${FOLDER}:/usr/sbin:/usr/bin:/sbin:/bin`,
  HOME,
  TMPDIR: `${HOME}/tmp`,
  NODE_COMPILE_CACHE: `${HOME}/cache`,
  EDITOR: 'true',
  BROWSER: 'true',
}

/** Disables DNS and makes the root read-only. `bind` limits the remount to this machine's mount namespace. */
const CONFINE = `
set -e
mkdir -p ${HOME}/tmp ${HOME}/folder /etc/muster
rm -f /etc/resolv.conf
echo 'nameserver 127.0.0.1' >/etc/resolv.conf
mount -o remount,bind,ro /`

export class OperatorSite {
  readonly lab: Lab
  /** The cluster's machines, excluding the web server. */
  readonly hosts: readonly LabHost[]

  private constructor(lab: Lab) {
    this.lab = lab
    this.hosts = lab.hosts.slice(0, MACHINES)
  }

  /** Creates and powers on the machines, without starting their daemons. The caller must destroy `lab`. */
  static async create(program: MusterProgram): Promise<OperatorSite> {
    const options =
      REAL_K3S === null ? { ownDirectories: ['/etc', '/var/lib', '/var/log'] } : withKubelets(REAL_K3S)
    const lab = await createLab({ name: 'operator', hosts: MACHINES, config: '', program, ...options })
    try {
      await publishSamples(lab, await newToken(program, INITIAL_MACHINES))
      const site = new OperatorSite(lab)
      for (const host of site.hosts) await site.shell(host, CONFINE)
      return site
    } catch (error) {
      await lab.destroy()
      throw error
    }
  }

  host(machine: number): LabHost {
    const host = this.hosts[machine - 1]
    if (host === undefined) throw new Error(`there is no machine ${machine}`)
    return host
  }

  /** Runs a muster command in the home directory, and interrupts it after the timeout. */
  muster(host: LabHost, words: readonly string[], timeoutMs = 600_000): Promise<ExecResult> {
    return host.exec(['env', `--chdir=${HOME}`, 'muster', ...words], { env: ENVIRONMENT, timeoutMs })
  }

  /** Runs a shell script and returns its output. Throws if the script fails. */
  async shell(host: LabHost, script: string, input = ''): Promise<string> {
    const { exitCode, stdout, stderr } = await host.exec(['sh', '-c', script], { env: ENVIRONMENT, input })
    if (exitCode !== 0) throw new Error(`${host.name}: ${script}: ${stderr}`)
    return stdout
  }

  /** Syncs the file, as editors do. Otherwise a power cut could bring back a draft that `config check` rejected. */
  async write(host: LabHost, path: string, text: string): Promise<void> {
    await this.shell(host, `umask 077; cat >${path} && sync ${path}`, text)
  }

  async writeConfig(host: LabHost, name: keyof typeof CONFIGURATIONS): Promise<void> {
    await this.shell(host, `cp ${FOLDER}/${name} ${OWN_FILE} && sync ${OWN_FILE}`)
  }

  start(host: LabHost): Promise<void> {
    return host.startDaemon({ upArguments: [], env: ENVIRONMENT })
  }

  async cutPower(host: LabHost): Promise<void> {
    await this.lab.powerOff(host)
    await this.powerOn(host)
  }

  async powerOn(host: LabHost): Promise<void> {
    await this.lab.powerOn(host)
    await this.shell(host, CONFINE)
  }
}

async function publishSamples(lab: Lab, token: string): Promise<void> {
  const origin = await OriginServer.start(lab)
  const put = (name: string, text: string): void =>
    writeFileSync(join(lab.directory, 'shared/origin', name), text, { mode: 0o600 })
  for (const [name, text] of Object.entries(FILES)) put(name, text)
  for (const [name, keys] of Object.entries(CONFIGURATIONS))
    put(name, stringify({ muster: { token, ...keys } }))
  put('token', token)
  const sums: string[] = []
  for (const [name, release] of Object.entries(RELEASES)) {
    const { checksum } = await origin.publish(await release.install(join(lab.directory, name)), name)
    sums.push(`${checksum}  ${name}\n`)
  }
  put('sha256sum.txt', sums.join(''))
}
