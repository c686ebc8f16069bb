/** A fresh clone with CRLF line endings, in which the test runs the commands of docs/compose.md. */
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { execa } from 'execa'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { command, fillPlaceholders } from '../manual/pages.ts'
import type { Engine } from './engine.ts'

const ROOT = join(import.meta.dirname, '../..')
export const PAGE = 'docs/compose.md'
/** The project is not named `muster`, because the final `down --volumes` could delete a user's own cluster. */
export const PROJECT = 'muster-test'
/** Allows for an image build and the retry intervals of k3s on a busy host. */
export const TIMEOUT_MS = 900_000

export class Clone {
  readonly directory: string
  /** The documented commands that have been run. */
  readonly commandsRun = new Set<string>()
  readonly #engine: Pick<Engine, 'env' | 'enter'>

  constructor(directory: string, engine: Pick<Engine, 'env' | 'enter'>) {
    this.directory = directory
    this.#engine = engine
  }

  /** Copies the checkout, including uncommitted changes. No file is executable, as on Windows. */
  async checkOut(): Promise<void> {
    const { stdout } = await execa(
      'git',
      ['ls-files', '-z', '--cached', '--others', '--exclude-standard', ':!node_modules'],
      { cwd: ROOT },
    )
    for (const file of stdout.split('\0').filter((name) => name !== '' && existsSync(join(ROOT, name)))) {
      const text = readFileSync(join(ROOT, file), 'latin1')
      mkdirSync(dirname(join(this.directory, file)), { recursive: true })
      writeFileSync(
        join(this.directory, file),
        text.includes('\0') ? text : text.replace(/\r?\n/g, '\r\n'),
        'latin1',
      )
    }
  }

  /** Runs the documented command with this prefix. No shell is used, so the command must be portable. */
  type(beginning: string, values: Readonly<Record<string, string>> = {}) {
    const { text } = command(PAGE, beginning)
    this.commandsRun.add(text)
    return this.#start(
      fillPlaceholders(text, values)
        .replace(/\bmuster(?=[_-])/g, PROJECT)
        .split(' '),
    )
  }

  #start(words: readonly string[]) {
    const [file = '', ...args] = [...this.#engine.enter, ...words]
    const env = { ...this.#engine.env, COMPOSE_PROJECT_NAME: PROJECT }
    return execa(file, args, { cwd: this.directory, env, stdin: 'ignore', timeout: TIMEOUT_MS })
  }

  async run(...words: string[]): Promise<string> {
    return (await this.#start(words)).stdout
  }

  compose(...args: string[]): Promise<string> {
    return this.run('docker', 'compose', ...args)
  }

  exec(service: string, ...words: string[]): Promise<string> {
    return this.run('docker', 'exec', `${PROJECT}-${service}-1`, ...words)
  }

  curl(...args: string[]): Promise<string> {
    return this.run(
      'curl',
      '--fail-with-body',
      '--silent',
      '--show-error',
      '--noproxy',
      '*',
      '--max-time',
      '20',
      ...args,
    )
  }

  kubectl(...args: string[]): Promise<string> {
    return this.run('kubectl', '--kubeconfig', 'kubeconfig', '--request-timeout', '20s', ...args)
  }

  async status(service = 'laptop'): Promise<StatusDocument> {
    return JSON.parse(await this.exec(service, 'muster', 'status', '--json'))
  }
}
