import { describe, expect, it } from 'vitest'
import { digest } from '../../../src/core/base/ids.ts'
import { type ListedBackup, listBackups } from '../../../src/features/backups/list-backups.ts'
import { useDaemon } from '../../cli/daemon.ts'
import { documentOf, NOW, run } from '../../cli/run.ts'

const lab = useDaemon({ isStarted: true })
const at = (...words: string[]): string[] => ['snapshot', ...words, '--socket', lab().socket]

const ID = digest('ba'.repeat(32))
const BACKUP: ListedBackup = {
  id: ID,
  bytes: 2_100_000,
  about: {
    ...{
      name: 'first',
      at: NOW.getTime() - 2 * 3_600_000,
      cluster: digest('cd'.repeat(32)),
      network: 'shop-12',
    },
    ...{ node: 'rack-1', kind: 'etcd', version: '3.4.23', bytes: 9_000_000, isScheduled: false },
    ...{ status: { revision: 407, keys: 12 }, salt: '', lock: '' },
  },
  places: [
    { name: 'rack-1', verifiedAt: NOW.getTime() - 60_000 },
    { name: 's3://backups/lab', verifiedAt: null },
  ],
}

describe('the `muster snapshot` subcommand', () => {
  it('`save` prints the new backup’s size and locations', async () => {
    lab().daemon.found = { backups: [BACKUP], silent: [], unreadable: [] }
    const { code, stdout } = await run(at('save', 'first'))
    expect([code, stdout]).toEqual([
      0,
      'first: 2.1 MB, 12 keys at revision 407; on rack-1, s3://backups/lab\n',
    ])
    expect(documentOf(await run(at('save', '--json')))).toMatchObject({
      backup: { name: 'first', scheduled: false },
    })
    expect(lab().daemon.backupRequests).toEqual(['first', null])
  })

  it('`save` records the backup and its reason in the history, and only warns if the cluster refuses that', async () => {
    const { daemon } = lab()
    daemon.found = { backups: [BACKUP], silent: [], unreadable: [] }
    expect(await run(at('save', '--why', ' '))).toMatchObject({ code: 2 })
    expect(daemon.backupRequests).toEqual([])

    expect(await run(at('save', '--why', 'the rack moves'))).toMatchObject({ code: 0, stderr: '' })
    expect(daemon.orders).toMatchObject([{ by: { why: 'saved the backup first; the rack moves' } }])

    daemon.answer = { ok: false, message: 'there is no leader', hint: null, later: true }
    expect(await run(at('save'))).toMatchObject({
      code: 0,
      stderr: 'warning: the backup is saved, but the history may not list it: there is no leader\n',
    })
  })

  it('`save` exits with 1 if the backup could not be copied to one destination, and prints which destinations have a copy', async () => {
    lab().daemon.found = { backups: [BACKUP], silent: [], unreadable: [] }
    lab().daemon.missing = [{ name: '/mnt/usb', why: 'it is full', hint: 'make room there' }]
    const { code, stderr } = await run(at('save'))
    expect(code).toBe(1)
    expect(stderr).toMatch(/first: 2\.1 MB.*; on rack-1, .*; not on \/mnt\/usb: it is full/)
    expect(stderr).toContain('make room there; muster then copies the backup automatically')
    expect(documentOf(await run(at('save', '--json')))).toMatchObject({
      error: { code: 'MUSTER_E_REFUSED' },
      backup: { name: 'first' },
      missing: [{ name: '/mnt/usb' }],
    })
  })

  it('`list` shows each backup’s locations, and names unreachable locations', async () => {
    expect((await run(at('list'))).stdout).toContain('no backups')
    lab().daemon.found = {
      backups: [BACKUP],
      silent: [{ name: 'rack-2', why: 'no \u001b[31manswer' }],
      unreadable: [{ name: 'second', place: '/mnt/usb' }],
    }
    const { stdout } = await run(at('list'))
    expect(stdout).toMatch(/first +2 h ago +2\.1 MB +etcd 3\.4\.23 +60 s ago +rack-1, s3:/)
    expect(stdout).toContain('rack-2 does not answer: no answer')
    expect(stdout).toContain('the backup second in /mnt/usb was skipped')
    expect(documentOf(await run(at('list', '--json')))).toMatchObject({
      backups: [{ at: '2026-01-02T01:05:00.000Z', places: [{ name: 'rack-1' }, { verifiedAt: null }] }],
      silent: [{ name: 'rack-2' }],
    })
  })

  it('`list`, when run on an agent, names the servers on which to run the command instead', async () => {
    const found = await listBackups([], [{ name: 'rack-1' }, { name: 'rack-2' }])
    lab().daemon.found = found
    expect((await run(at('list'))).stdout.replaceAll(/\s+/g, ' ').trim()).toMatch(
      /an agent.*`muster snapshot list` on rack-1 or rack-2$/,
    )
    expect((await run(at('list', '--json'))).code).toBe(1)
  })

  it('`list` shows the IDs of backups that share a name', async () => {
    const backups = [BACKUP, { ...BACKUP, id: digest('e'.repeat(64)) }]
    lab().daemon.found = { backups, silent: [], unreadable: [] }
    const { stdout } = await run(at('list'))
    for (const { id } of backups) expect(stdout).toContain(`first (ID ${id.slice(0, 12)})`)
  })

  it('`restore` shows which data would be lost, and requires confirmation', async () => {
    lab().daemon.found = { backups: [BACKUP], silent: [], unreadable: [] }
    const declined = await run(at('restore', 'first'), { isInteractive: true, stdin: 'n\n' })
    expect(declined.code).toBe(1)
    expect(declined.stderr).toMatch(
      /by the backup first: etcd 3\.4\.23 of rack-1 in shop-12, 2 h ago.*All changes since that backup will be lost/,
    )
    expect(lab().daemon.orders).toEqual([])
    expect((await run(at('restore', 'first', '--why', 'fire', '--yes'))).code).toBe(0)
    expect(lab().daemon.orders).toMatchObject([
      { command: { verb: 'restore', node: '12D3KooWAlpha', backup: ID }, by: { why: 'fire' } },
    ])
  })

  it('`restore` shows which manifests will change before it asks for confirmation', async () => {
    const { daemon } = lab()
    const manifest = (name: string, sum: string) => ({ name, url: null, sha256: sum.repeat(64) })
    const present = [manifest('shop', '1'), manifest('later', '3'), manifest('same', '4')]
    const manifests = [manifest('shop', '2'), manifest('till', '5'), manifest('same', '4')]
    daemon.found = { backups: [BACKUP], silent: [], unreadable: [] }
    daemon.takeover = { manifests, present, isKnown: true, remarks: ['the arguments differ'] }
    const { stderr } = await run(at('restore', 'first'), { isInteractive: true, stdin: 'n\n' })
    expect(stderr).toMatch(
      /at the backup: shop\n.*with the backup: till\n.*stops applying: later\..*arguments differ.*is replaced by/s,
    )
    expect((await run(at('restore', 'first', '--yes'))).stdout).toContain('`muster status --wait ready')
    const kept = await run(at('restore', 'first', '--yes', '--keep-manifests'))
    expect(kept.stderr).toContain('warning: shop, later will be applied to the restored data')
    daemon.takeover = { manifests: [], present, isKnown: false, remarks: [] }
    expect((await run(at('restore', 'first', '--yes'))).stderr).toContain('stops applying shop, later, same')
    expect(daemon.orders).toMatchObject(
      [manifests, present, []].map((sent) => ({ command: { manifests: sent } })),
    )
  })

  it('`restore` lists the volumes that will keep their current data, including those that are newer than the backup', async () => {
    const { daemon } = lab()
    daemon.found = { backups: [BACKUP], silent: [], unreadable: [] }
    daemon.current = { ...daemon.current, distribution: { ...daemon.current.distribution, kind: 'k3s' } }
    const asked = async () =>
      (await run(at('restore', 'first'), { isInteractive: true, stdin: 'n\n' })).stderr
    expect(await asked()).toContain('it is not known which volumes this affects')
    daemon.answers.set(daemon.current.self.id, async function* () {
      yield { name: 'pvc-1', claim: 'shop/till', machine: 'rack-2', path: '/v/1', createdAt: 0 }
      yield {
        name: 'pvc-2',
        claim: 'shop/later',
        machine: 'rack-3',
        path: '/v/2',
        createdAt: Date.UTC(2026, 1),
      }
    })
    expect(await asked()).toMatch(
      /keep their current data and machine.*\n {2}shop\/till on rack-2: \/v\/1 .*\n {2}shop\/later on rack-3: \/v\/2 .*\n.*without its data/,
    )
  })

  it('`restore` warns if the backup comes from an incompatible Kubernetes version', async () => {
    const { daemon } = lab()
    const warned = async (made: string, running: string): Promise<string> => {
      daemon.found = {
        backups: [{ ...BACKUP, about: { ...BACKUP.about, kind: 'k3s', version: made } }],
        silent: [],
        unreadable: [],
      }
      const distribution = { ...daemon.current.distribution, kind: 'k3s', version: running }
      daemon.current = { ...daemon.current, distribution }
      daemon.takeover = { manifests: [], present: [], isKnown: true, remarks: [] }
      return (await run(at('restore', 'first', '--yes'))).stderr
    }
    expect(await warned('v1.32.1+k3s1', 'v1.33.10+k3s1')).not.toContain('warning')
    expect(await warned('v1.30.1+k3s1', 'v1.33.10+k3s1')).toContain('one minor version at a time')
    expect(await warned('v1.34.1+k3s1', 'v1.33.10+k3s1')).toContain(
      'upgrade this cluster to that version first',
    )
  })

  it('`save` fails on a machine that has no datastore, and `restore` fails if the backup name is unknown or the user has not confirmed', async () => {
    expect((await run(at('save'))).stderr).toContain('there is no datastore here')
    expect((await run(at('restore', 'second', '--yes'))).stderr).toContain('no backup is called second')
    expect((await run(at('restore', 'first'))).code).toBe(2)
  })
})
