/** One cluster of a sweep: its machines, and a web server from which they get k3s and images. */
import { createHash, randomBytes } from 'node:crypto'
import { writeFileSync } from 'node:fs'
import { basename, join } from 'node:path'
import { hostArchitecture } from '../../src/host/distribution/kubernetes/binary/elf.ts'
import { installK3s } from '../k3s/install.ts'
import { pauseImage } from '../k3s/pause.ts'
import { k3sVersion } from '../k3s/release.ts'
import { DISABLE_ADD_ONS } from '../k3s/without-kubelet.ts'
import { ADMINS, callAs } from '../kubernetes/administrator.ts'
import { type ContainerImage, writeImages } from '../kubernetes/images.ts'
import { configuration, newToken } from '../machines/configuration.ts'
import type { LabHost } from '../machines/host.ts'
import { CONFIG_PATH, type Lab } from '../machines/lab.ts'
import { OriginServer, type Published } from '../machines/origin.ts'
import type { MusterProgram } from '../machines/program.ts'

export const BUSYBOX = '/usr/bin/busybox'
export const DEFAULT = '/api/v1/namespaces/default'
const FAKES = { first: 'v1.36.3+k3s1', next: 'v1.36.4+k3s1' } as const
/** Large enough for a power cut to interrupt the unpacking. */
const PAYLOAD_BYTES = 8 * 1024 * 1024

/** The paths of the k3s binaries before and after the upgrade. */
export interface RealK3s {
  readonly first: string
  readonly next: string
}

export class Site {
  readonly lab: Lab
  readonly hosts: readonly LabHost[]
  /** The real k3s binaries, or null to use the fake k3s. */
  readonly real: RealK3s | null
  /** The servers that have been ready at least once. */
  readonly servers = new Set<LabHost>()
  /** The published archives, by image name. */
  readonly archives = new Map<string, Published>()
  /** The names of the ConfigMaps whose creation a server has acknowledged, oldest first. */
  readonly confirmed: string[] = []
  /** The number of ConfigMaps that were confirmed before the backup began, or null without a backup. */
  backedUp: number | null = null
  readonly #origin: OriginServer

  private constructor(lab: Lab, origin: OriginServer, real: RealK3s | null) {
    this.lab = lab
    this.hosts = lab.hosts.filter((host) => host !== origin.host)
    this.real = real
    this.#origin = origin
  }

  /** Writes the machines' configuration. */
  static async prepare(lab: Lab, program: MusterProgram, real: RealK3s | null): Promise<Site> {
    const origin = await OriginServer.start(lab)
    const site = new Site(lab, origin, real)
    const names = real === null ? [] : [await pauseImage(origin.host, real.first)]
    const images = await site.publishImage({
      names,
      files: [BUSYBOX],
      command: [BUSYBOX, 'sleep', '2147483647'],
    })
    const settings = { ...(await site.publishK3s('first')), images, args: [DISABLE_ADD_ONS] }
    const token = await newToken(program, site.hosts.length)
    lab.share(
      basename(CONFIG_PATH),
      configuration({ token, distribution: 'k3s', settings, more: { settle: '2s' } }),
    )
    return site
  }

  /** The server on which commands run. */
  get server(): LabHost {
    const [first] = this.servers
    if (first === undefined) throw new Error('no server has been ready yet')
    return first
  }

  /** Publishes a k3s binary on the web server, and returns the `distribution` settings that select it. */
  async publishK3s(which: keyof RealK3s) {
    const path =
      this.real?.[which] ?? (await installK3s(join(this.lab.directory, which), { version: FAKES[which] }))
    const version = await k3sVersion(path)
    return { version, download: { [hostArchitecture() ?? 'amd64']: await this.#origin.publish(path, which) } }
  }

  /** Publishes another image, whose container succeeds only if its files are intact. Returns `distribution.images`. */
  async publishImage(...beside: ContainerImage[]): Promise<Published[]> {
    const number = this.archives.size + 1
    const payload = join(this.lab.directory, `payload-${number}`)
    const bytes = randomBytes(PAYLOAD_BYTES)
    writeFileSync(payload, bytes)
    const check = `echo '${createHash('sha256').update(bytes).digest('hex')}  ${payload}' | ${BUSYBOX} sha256sum -c`
    const name = `lab.test/payload:${number}`
    const archive = `${payload}.tar`
    await writeImages(archive, [
      { names: [name], files: [BUSYBOX, payload], command: [BUSYBOX, 'sh', '-c', check] },
      ...beside,
    ])
    this.archives.set(name, await this.#origin.publish(archive, basename(archive)))
    return [...this.archives.values()]
  }
}

/** Calls the Kubernetes API. Returns null for a missing object, and throws on other errors except 409 Conflict. */
export async function api(server: LabHost, method: string, path: string, body?: object): Promise<unknown> {
  const { status, text } = await callAs(server, ADMINS.k3s, method, path, body)
  if (status === 404 && method !== 'POST') return null
  if (status >= 300 && status !== 409) throw new Error(`${server.name}: ${method} ${path}: ${status} ${text}`)
  return JSON.parse(text)
}
