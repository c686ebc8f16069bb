/** Controls and inspects the containers of one Compose project. */
import { mkdtempSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import * as z from 'zod'
import type { StatusDocument } from '../../src/core/status/status.ts'
import type { Identity } from '../../src/host/state/identity/crypto.ts'
import { loadIdentity } from '../../src/host/state/identity/identity.ts'

const COMPOSE_FILE = join(import.meta.dirname, '../compose.yaml')
/** The override file for k3s. */
const K3S_FILE = join(import.meta.dirname, '../compose.k3s.yaml')
const STATE = '/var/lib/muster'

const Inspected = z.array(z.object({ Config: z.record(z.string(), z.unknown()) }))

export interface ProjectOptions {
  /** The environment for Docker commands. */
  readonly env: Readonly<Record<string, string>>
  readonly name: string
  /** The initial number of nodes. */
  readonly nodes: number
  readonly tokenFile: string
  /** The path of the k3s binary, or null to run etcd. */
  readonly k3s: string | null
  /** A private directory for files that are copied out of containers. */
  readonly scratch: string
}

export class Project {
  readonly #options: ProjectOptions
  readonly #env: Readonly<Record<string, string>>
  /** All Compose output, which is searched for secrets. */
  readonly printed: string[] = []

  constructor(options: ProjectOptions) {
    this.#options = options
    this.#env = {
      ...options.env,
      NODES: String(options.nodes),
      TOKEN_FILE: options.tokenFile,
      ...(options.k3s === null ? {} : { K3S_BIN: options.k3s }),
    }
  }

  async compose(...args: readonly string[]): Promise<string> {
    const { name, k3s } = this.#options
    const files = k3s === null ? [COMPOSE_FILE] : [COMPOSE_FILE, K3S_FILE]
    const options = [...files.flatMap((path) => ['--file', path]), '--project-name', name]
    const { stdout, all } = await execa('docker', ['compose', ...options, ...args], {
      env: this.#env,
      stdin: 'ignore',
      all: true,
    })
    this.printed.push(all)
    return stdout
  }

  /** Creates a token. This is the only Compose output that may contain a secret. */
  async newToken(): Promise<string> {
    const token = await this.compose('run', '--rm', '-T', 'token')
    this.printed.pop()
    return token.trim()
  }

  async docker(...args: readonly string[]): Promise<string> {
    return (await execa('docker', args, { env: this.#env, stdin: 'ignore' })).stdout
  }

  /** Returns the IDs of all node containers, including stopped ones, oldest first. */
  async containers(): Promise<string[]> {
    const labels = [`project=${this.#options.name}`, 'service=node'].flatMap((label) => [
      '--filter',
      `label=com.docker.compose.${label}`,
    ])
    const format = '{{.Label "com.docker.compose.container-number"}} {{.ID}}'
    const lines = (await this.docker('ps', '--all', '--no-trunc', ...labels, '--format', format)).split('\n')
    return lines
      .filter((line) => line !== '')
      .map((line) => line.split(' '))
      .sort(([a], [b]) => Number(a) - Number(b))
      .map(([, id]) => id ?? '')
  }

  async muster(container: string, ...args: readonly string[]): Promise<string> {
    return this.docker('exec', container, 'muster', ...args)
  }

  async status(container: string): Promise<StatusDocument> {
    return JSON.parse(await this.muster(container, 'status', '--json'))
  }

  async health(container: string): Promise<string> {
    return (await this.docker('inspect', '--format', '{{.State.Health.Status}}', container)).trim()
  }

  /** Returns the container's configuration, without its name. */
  async configuration(container: string): Promise<string> {
    const [inspected] = Inspected.parse(JSON.parse(await this.docker('inspect', container)))
    const { Hostname: _, Labels: __, ...rest } = inspected?.Config ?? {}
    const file = await this.docker('exec', container, 'sha256sum', '/etc/muster/muster.yaml')
    return `${JSON.stringify(rest)} ${file}`
  }

  /** Reads the node's identity, so that the test can search for leaks of its keys. */
  async identity(container: string): Promise<Identity> {
    const directory = mkdtempSync(join(this.#options.scratch, 'identity-'))
    try {
      await this.docker('cp', `${container}:${STATE}/identity`, directory)
      const identity = await loadIdentity(directory)
      if (identity === null) throw new Error(`${container} has no identity`)
      return identity
    } finally {
      rmSync(directory, { recursive: true, force: true })
    }
  }

  async leftovers(): Promise<string[]> {
    const own = ['--filter', `label=com.docker.compose.project=${this.#options.name}`]
    const found = [
      await this.docker('ps', '--all', '--quiet', ...own),
      await this.docker('network', 'ls', '--quiet', ...own),
      // Anonymous volumes have no label, so list all volumes. No other project is running on this engine.
      await this.docker('volume', 'ls', '--quiet'),
    ]
    return found.flatMap((text) => text.split('\n').filter((line) => line !== ''))
  }
}
