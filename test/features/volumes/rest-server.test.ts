/** Checks what a machine may do with the repository that a server serves to it. */
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { serveRepository } from '../../../src/features/volumes/backup-server/rest-server.ts'
import { NoSpaceError } from '../../../src/features/volumes/free-space.ts'
import { sha256Hex } from '../../../src/host/base/files/checksum.ts'
import { putFile, testDirectory } from '../../directories.ts'
import { fillDisk, smallDisk } from '../../host/os/small-disk.ts'

const BODY = 'contents'
const ID = sha256Hex(BODY)
const OPTIONS = {
  host: '127.0.0.1',
  mayAppend: true,
  signal: new AbortController().signal,
  onBytes: () => undefined,
}

function send(address: string, line: string, secret = ''): Promise<Response> {
  const [method = '', path = ''] = line.split(' ')
  const { origin, password } = new URL(address.replace('rest:', ''))
  const headers = { authorization: `Basic ${btoa(`muster:${secret || password}`)}` }
  return fetch(`${origin}/${path}`, { method, headers, body: method === 'GET' ? null : BODY })
}

/** Sends one request during a job, and returns the status and the files that the repository has afterwards. */
async function request(
  directory: string,
  line: string,
  { mayAppend = true, secret = '', jobFails = false } = {},
) {
  const options = { ...OPTIONS, mayAppend }
  putFile(join(directory, 'config'), 'config')

  let status = 0
  await serveRepository({ address: directory, password: '' }, options, async ({ address }) => {
    status = (await send(address, line, secret)).status
    if (jobFails) throw new Error('the job has failed')
  }).catch((error: unknown) => expect(jobFails, String(error)).toBe(true))

  const entries = readdirSync(directory, { recursive: true, withFileTypes: true })
  return {
    status,
    added: entries.flatMap((entry) => (entry.isFile() && entry.name !== 'config' ? entry.name : [])),
  }
}

it.for([
  ['a read with a wrong secret', 'GET config', { secret: 'wrong' }, 401],
  ['a path outside the repository’s layout', 'GET other', {}, 404],
  ['a missing file', `GET index/${ID}`, {}, 404],
  ['a deletion', `DELETE data/${ID}`, {}, 403],
  ['an upload during a restore', `POST data/${ID}`, { mayAppend: false }, 403],
  ['a new configuration', 'POST config', {}, 403],
  ['a new key', `POST keys/${ID}`, {}, 403],
  ['an upload without a name', 'POST data/', {}, 403],
  ['a read', 'GET config', { mayAppend: false }, 200],
  ['a lock', `POST locks/${ID}`, { mayAppend: false }, 200],
] as const)('a served repository answers %s, and stays unchanged', async ([, line, options, status]) => {
  expect(await request(testDirectory(), line, options)).toEqual({ status, added: [] })
})

it('a served repository aborts the job if an upload does not fit the disk', { tags: ['root'] }, async () => {
  const directory = smallDisk(1)
  const { given } = await serveRepository(
    { address: directory, password: '' },
    OPTIONS,
    async ({ address }, signal) => {
      fillDisk(directory)
      await expect(send(address, `POST data/${ID}`)).rejects.toThrow()
      return signal.reason
    },
  )
  expect(given).toBeInstanceOf(NoSpaceError)
})

it.for([
  ['stores data', `POST data/${ID}`, {}, 200, [ID]],
  ['refuses data whose name is not its checksum', `POST data/${'0'.repeat(64)}`, {}, 400, []],
  ['stores the snapshot of a job that succeeds', `POST snapshots/${ID}`, {}, 200, [ID]],
  ['drops the snapshot of a job that fails', `POST snapshots/${ID}`, { jobFails: true }, 200, []],
] as const)('a served repository %s', { tags: ['root'] }, async ([, line, options, status, added]) => {
  expect(await request(smallDisk(1), line, options)).toEqual({ status, added })
})
