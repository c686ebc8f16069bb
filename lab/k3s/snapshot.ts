/** `k3s etcd-snapshot save|ls`. The running server writes the file. */
import { existsSync, mkdirSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import * as z from 'zod'
import { call } from '../kubernetes/https-client.ts'
import { Fatal, goErrorText, log } from '../kubernetes/log.ts'
import type { K3sServerState } from './cluster-state.ts'
import type { K3sFlags } from './command-line.ts'
import { DATA_DIRECTORY } from './settings.ts'
import { parseToken } from './token.ts'

const Request = z.object({
  operation: z.literal('save'),
  name: z.array(z.string()),
  dir: z.string().nullable(),
})
const Result = z.object({ created: z.array(z.string()) })

export async function saveSnapshot(state: K3sServerState, body: string): Promise<z.infer<typeof Result>> {
  const { name, dir } = Request.parse(JSON.parse(body))
  const { directory: own, snapshotDirectory } = state.settings
  const named = dir ?? snapshotDirectory
  const directory = named || join(own, 'db/snapshots')
  // Only the default directory is created.
  if (named === '') mkdirSync(directory, { recursive: true, mode: 0o700 })
  if (!existsSync(directory)) throw new Fatal(`could not open ${directory}: no such file or directory`)
  const file = `${name[0] ?? 'on-demand'}-${state.settings.name}-${Math.floor(Date.now() / 1000)}`
  const bytes = await state.etcd.snapshot(join(directory, file))
  log('info', `Saved etcd snapshot ${file}, ${bytes} bytes`)
  return { created: [file] }
}

export async function runSnapshot(subcommand: string, flags: K3sFlags): Promise<void> {
  const server = join(flags.text('data-dir') || DATA_DIRECTORY, 'server')
  const directory = flags.text('dir') || flags.text('etcd-snapshot-dir') || null
  switch (subcommand) {
    case 'save':
      return save(server, flags.text('name') || 'on-demand', directory)
    case 'ls':
    case 'list':
    case 'l':
      list(directory ?? join(server, 'db/snapshots'), flags.text('output'))
      return
    default:
      throw new Fatal(`No help topic for '${subcommand}'`)
  }
}

async function save(server: string, name: string, directory: string | null): Promise<void> {
  const { password } = parseToken(read(join(server, 'token')).trim())
  const ca = read(join(server, 'tls/server-ca.crt'))
  const body = JSON.stringify({ operation: 'save', name: [name], dir: directory })
  const reply = await call('https://127.0.0.1:6443/db/snapshot', {
    method: 'POST',
    ca,
    basic: { user: 'server', password },
    body,
    timeoutMs: 60_000,
  }).catch((error: unknown) => {
    throw new Fatal(
      `see server log for details: Post "https://127.0.0.1:6443/db/snapshot": ${goErrorText(error)}`,
    )
  })
  if (reply.status !== 200) throw new Fatal(`see server log for details: ${reply.text}`)
  for (const file of Result.parse(JSON.parse(reply.text)).created) log('info', `Snapshot ${file} saved.`)
}

function list(directory: string, format: string): void {
  const files = existsSync(directory) ? readdirSync(directory).sort() : []
  const found = files.map((name) => {
    const { size, mtime } = statSync(join(directory, name))
    return { name, location: `file://${join(directory, name)}`, size, created: mtime.toISOString() }
  })
  if (format === 'json') {
    process.stdout.write(`${JSON.stringify(found)}\n`)
    return
  }
  const rows = [
    ['Name', 'Location', 'Size', 'Created'],
    ...found.map((each) => Object.values(each).map(String)),
  ]
  process.stdout.write(rows.map((row) => `${row.join(' ')}\n`).join(''))
}

function read(path: string): string {
  try {
    return readFileSync(path, 'utf8')
  } catch {
    throw new Fatal(`open ${path}: no such file or directory`)
  }
}
