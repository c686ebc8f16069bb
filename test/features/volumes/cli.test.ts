import { execFileSync } from 'node:child_process'
import { chmodSync, readdirSync, readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it, vi } from 'vitest'
import type { FileLine } from '../../../src/features/volumes/api.ts'
import { withClaimBackups } from '../../../src/features/volumes/cli/claim-deletion.ts'
import { parseTime } from '../../../src/features/volumes/cli/text.ts'
import type { ListedVolume, VolumeRequest } from '../../../src/features/volumes/core/listing.ts'
import { forwardError } from '../../../src/features/volumes/errors.ts'
import { connectToDaemon } from '../../../src/host/api/client.ts'
import { jsonLines } from '../../../src/host/api/routing.ts'
import { useDaemon } from '../../cli/daemon.ts'
import { run } from '../../cli/run.ts'
import { putFile, testDirectory } from '../../directories.ts'

const lab = useDaemon()
const muster = (line: string, stdin = '') =>
  run([...line.split(' '), '--socket', lab().socket], { isInteractive: stdin !== '', stdin })

const BACKUP = { at: Date.UTC(2025, 0), kind: 'unfit', bytes: 41e6 } as const
let till: ListedVolume
let ordered: VolumeRequest[]

beforeEach(async () => {
  await lab().start()
  const { daemon } = lab()
  ordered = []
  till = {
    claim: 'shop/till',
    machine: 'rack-2',
    isAlive: true,
    path: '/storage/till',
    isScheduled: true,
    backup: { ...BACKUP, pausedMs: 0, misfit: 'it is too large' },
    places: ['rack-3'],
    problems: [],
    order: null,
    outcome: { id: '1', ok: true, message: 'shop/till is on rack-3', hint: '' },
  }
  daemon.localVolumes = () => ({
    ok: true,
    volumes: [till],
    unsaved: [{ name: 'shop/logs', why: 'it is a hostPath' }],
  })
  daemon.orderVolume = (request) => {
    if (!request.dryRun) ordered.push(request)
    const backup = {
      ...BACKUP,
      id: 'a'.repeat(64),
      machine: '',
      volume: '',
      cluster: '',
      server: '',
      store: 'server',
      place: 'rack-3',
    } as const
    return { ok: true, id: '1', from: 'rack-2', to: 'rack-3', backup, pods: ['till-0'], warnings: [] }
  }
})

it('`volume list` flags backups that were taken without pausing the app, and names volumes that are not backed up', async () => {
  expect((await muster('volume list')).stdout).toMatch(
    /shop\/till +rack-2 +41 MB +\d+ days ago +live, may be corrupt +rack-3 +no\nnot saved: shop\/logs: it is a hostPath/,
  )
})

it('`volume list` shows a volume’s standby and risk, and `node remove` leaves its move to the drain', async () => {
  till = { ...till, failover: { claim: till.claim, standby: 'rack-1', copyAgeMs: 40_000, risk: 'it is old' } }

  expect((await muster('volume list')).stdout).toMatch(
    /rack-2 +rack-1, copy 40 s old .*\nat risk: shop\/till would not fail over now: it is old/,
  )
  expect((await muster('node remove rack-2', 'n\n')).stderr).not.toContain('Move it')
})

it('`volume list` shows the backup of a volume that awaits disaster recovery as unknown', async () => {
  till = { ...till, backup: null, places: [], isAwaitingRestore: true }
  expect((await muster('volume list')).stdout).toMatch(/shop\/till +rack-2 +unknown +no\n/)
})

it('`volume restore` shows a backup’s age in the confirmation prompt, and restores exactly that backup if the user confirms', async () => {
  expect((await muster('volume restore shop/till', 'n\n')).stderr).toMatch(
    /^The backup is \d+ days old.*\nThe backup is a live copy/,
  )
  expect([
    (await muster('volume restore shop/till')).code,
    (await muster('volume restore ../x --yes')).code,
    ordered,
  ]).toEqual([2, 2, []])
  expect((await muster('volume restore shop/till', 'y\n')).stdout).toBe('shop/till is on rack-3\n')
  expect(ordered).toMatchObject([{ at: BACKUP.at, to: 'rack-3' }])
})

it('`node remove` keeps a machine in the cluster if moving the machine’s volumes elsewhere fails', async () => {
  till = { ...till, outcome: { id: '1', ok: false, message: 'there is no room', hint: 'make some' } }
  expect((await muster('node remove rack-2', 'y\n')).stderr).toMatch(
    /Move it to another machine first.*there is no room/s,
  )
  expect([ordered, lab().daemon.orders]).toMatchObject([[{ kind: 'move', claim: 'shop/till' }], []])
  expect((await muster('node revoke rack-2', 'n\n')).stderr).not.toContain('Move it')
})

it('the --at option, which selects a volume backup, accepts relative ages and absolute times, and rejects invalid ones', () => {
  const read = (text: string) =>
    new Date(parseTime(text, new Date('2026-12-20T12:00Z'))).toISOString().slice(8, 19)
  expect(
    ['3h', '2 days ago', '2026-12-20T07:30:18Z', '2026-12-20 08:30+01:00', '2026-12-19 UTC'].map(read),
  ).toEqual(['20T09:00:00', '18T12:00:00', '20T07:30:18', '20T07:30:59', '19T23:59:59'])
  for (const text of ['', '7', 'noon', '2026-02-30', '2026-12-20 25:00'])
    expect(() => read(text)).toThrow('is not a time')
})

it('`volume list` labels a backup "earlier claim" if it is from a deleted PVC of the same name, and "shrunk" if the volume had become much smaller', async () => {
  const old = {
    ...BACKUP,
    id: 'a'.repeat(64),
    machine: 'm',
    volume: 'old',
    cluster: '',
    server: '',
    store: 'server',
    place: 'p',
  } as const
  const backups = [old, { ...old, at: old.at + 1_000, volume: 'new', bytes: 0, baseline: old.bytes }]
  lab().daemon.volumeBackups = () => ({ ok: true, backups, silent: [] })
  expect((await muster('volume list till')).stdout).toMatch(
    /\(shrunk\).* m +p\n.*41 MB +live.* m \(earlier claim\) +p/,
  )
})

it('a command that deletes a claim sends nothing if the claim’s only repository is known to be damaged', async () => {
  till = { ...till, damage: 'the repository on rack-3 is damaged' }
  const context = { connect: () => connectToDaemon(lab().socket), printNote: () => undefined }
  const send = vi.fn()
  await expect(withClaimBackups(['shop/till'], {}, context as never, send)).rejects.toThrow('is damaged')
  expect(send).not.toHaveBeenCalled()
})

describe('`volume get` leaves no partial file', () => {
  const backup = {
    ...BACKUP,
    id: 'a'.repeat(64),
    machine: '',
    volume: '',
    cluster: '',
    server: '',
    store: 'server',
    place: '',
  } as const

  /** Downloads five bytes into an empty directory. The daemon calls `afterData` before it ends the response. */
  async function get(tarDepth: number | null, afterData: (output: string) => void) {
    const directory = testDirectory()
    const output = join(directory, 'books')
    async function* lines(): AsyncGenerator<FileLine> {
      yield { backup, warnings: [], tarDepth }
      yield { data: btoa('books') }
      afterData(output)
    }
    lab().daemon.volumeFile = () => jsonLines(lines())
    const { code, stderr } = await muster(`volume get shop/till books --output ${output}`)
    expect(code).toBe(1)
    return { stderr, output, files: readdirSync(directory) }
  }

  it('if the server fails during the download', async () => {
    const result = await get(null, () => forwardError(new Error('restic failed')))
    expect(result).toMatchObject({ files: [], stderr: expect.stringContaining('restic failed') })
  })

  it('if a folder cannot be extracted', async () => {
    expect(await get(1, () => undefined)).toMatchObject({ files: [], stderr: expect.stringContaining('tar') })
  })

  it('and overwrites nothing, if another program creates the output during the download', async () => {
    const { stderr, output, files } = await get(null, (path) => putFile(path, 'mine'))
    expect(stderr).toContain('already exists')
    expect([files, readFileSync(output, 'utf8')]).toEqual([['books'], 'mine'])
  })
})

it('`volume get` refuses an SQLite database if an older daemon does not say whether it has a journal', async () => {
  const directory = testDirectory()
  async function* lines(): AsyncGenerator<FileLine> {
    yield { backup: null, warnings: [], tarDepth: null }
    yield { data: btoa('SQLite format 3\0') }
  }
  lab().daemon.volumeFile = () => jsonLines(lines())

  const { code, stderr } = await muster(`volume get shop/till db/till.db --output ${directory}/till.db`)
  expect([code, readdirSync(directory)]).toEqual([1, []])
  expect(stderr).toMatch(/whole folder: repeat the command with the path db$/m)
})

it.for(['-', '/dev/null'])('`volume get` refuses the stream %s as its output', async (output) => {
  const { code, stderr } = await muster(`volume get shop/till till.db --output ${output}`)
  expect([code, stderr]).toEqual([2, expect.stringContaining('cannot be a stream')])
})

it('`volume run` warns of two writers, and lifts the lease only after a confirmation', async () => {
  const runVolume = vi.fn(() => ({ ok: true }) as const)
  lab().daemon.runVolume = runVolume
  expect(await muster('volume run till', 'n\n')).toMatchObject({
    code: 1,
    stderr: expect.stringContaining('run twice'),
  })
  expect(runVolume).not.toHaveBeenCalled()

  expect(await muster('volume run till', 'y\n')).toMatchObject({ code: 0 })
  expect(runVolume.mock.lastCall).toContainEqual({ claim: 'default/till' })
})

it('`volume discard` deletes nothing if the user declines', async () => {
  const discardCopy = vi.fn(() => ({ ok: true }) as const)
  lab().daemon.discardCopy = discardCopy
  const { code, stderr } = await muster('volume discard rack-2 /storage/till.aside-1', 'n\n')
  expect([code, stderr]).toEqual([1, expect.stringContaining('permanently deletes')])
  expect(discardCopy).not.toHaveBeenCalled()
})

it('`volume discard` deletes nothing without a terminal or --yes', async () => {
  const discardCopy = vi.fn(() => ({ ok: true }) as const)
  lab().daemon.discardCopy = discardCopy
  expect((await muster('volume discard rack-2 /storage/till.aside-1')).code).toBe(2)
  expect(discardCopy).not.toHaveBeenCalled()
})

it('`volume get` extracts a folder without its setuid bits', async () => {
  const directory = testDirectory()
  putFile(join(directory, 'till/tool'), '')
  chmodSync(join(directory, 'till/tool'), 0o4755)
  async function* lines(): AsyncGenerator<FileLine> {
    yield { backup: null, warnings: [], tarDepth: 1 }
    yield { data: execFileSync('tar', ['-c', 'till'], { cwd: directory }).toString('base64') }
  }
  lab().daemon.volumeFile = () => jsonLines(lines())

  await muster(`volume get shop/till . --from rack-1:/till --output ${directory}/copy`)
  expect(statSync(join(directory, 'copy/tool')).mode & 0o4000).toBe(0)
})
