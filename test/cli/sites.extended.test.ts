import { mkdirSync, readFileSync, utimesSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { describe, expect, it } from 'vitest'
import { stringify } from 'yaml'
import { listenOnLoopback } from '../../lab/machines/free-port.ts'
import { eventually } from '../eventually.ts'
import { readyStatus } from '../host/api/fixtures.ts'
import { useDaemon } from './daemon.ts'
import { laptop, type RemoteMember, startMember } from './remote-member.ts'
import { documentOf, Screen } from './run.ts'

const lab = useDaemon()

/** Creates contexts for single-machine clusters named `site-0`, `site-1` and so on. */
async function withSites(count: number) {
  const here = laptop(lab().directory)
  const key = await here.newKey('me.pem')
  const members: RemoteMember[] = []
  for (let index = 0; index < count; index += 1) {
    const member = await startMember()
    member.authorize({ readers: [key.id] })
    members.push(member)
  }
  const contexts = members.map(({ id, address }, index) => [
    `site-${index}`,
    { addresses: [address], key: key.file, members: { [id]: { name: 'rack-1', server: true } } },
  ])
  writeFileSync(here.contexts, stringify({ contexts: Object.fromEntries(contexts) }), { mode: 0o600 })
  return { ...here, members }
}

const rowsOf = ({ stdout }: { readonly stdout: string }): string[] => stdout.trimEnd().split('\n').slice(1)

describe('muster sites', () => {
  it('lists unreachable sites first, then unhealthy sites, then the rest', async () => {
    const { type, members, contexts } = await withSites(4)
    const [healthy, unhealthy, gone] = members
    expect(rowsOf(await type(['sites']))).toHaveLength(4)
    if (healthy === undefined || unhealthy === undefined || gone === undefined) throw new Error('too few')
    const problem = {
      code: 'x',
      severity: 'error',
      since: '2026-01-02T03:00:00Z',
      message: 'no quorum',
      hint: '',
    }
    const { cluster } = readyStatus()
    unhealthy.daemon.current = {
      ...unhealthy.daemon.current,
      cluster: { ...cluster, state: 'degraded' },
      problems: [{ ...problem, severity: 'error' }],
    }
    await gone.stop()
    const ran = await type(['sites'])
    expect(ran.code).toBe(0)
    const rows = rowsOf(ran)
    expect(rows[0]).toMatch(/^site-2 +unreachable +\? of 1 .* ago .*refuses connections/)
    expect(rows[1]).toMatch(/^site-1 +degraded +1 of 1 +15 +now +no quorum/)
    expect(rows[2]).toMatch(/^site-0 +formed +1 of 1 +15 +now$/)
    const { sites } = documentOf(await type(['sites', '--json'])) as {
      sites: { name: string; answers: boolean }[]
    }
    expect(sites.map(({ name, answers }) => [name, answers])[0]).toEqual(['site-2', false])
    expect(readFileSync(contexts, 'utf8')).toContain('seen: 20')
  })

  it('shows "no access" instead of "unreachable" for a cluster that no longer authorizes the user’s key', async () => {
    const { type, members } = await withSites(1)
    members[0]?.authorize({})
    expect((await type(['sites'])).stdout).toMatch(/site-0 +no access .*not authorized/)
  })

  it('prints a security warning if it cannot save a cluster’s trusted members in contexts.yaml', async () => {
    const { type, members, contexts } = await withSites(1)
    writeFileSync(contexts, `    site: ${members[0]?.id}\n`, { flag: 'a' })
    // A directory in place of a stale lock file prevents writing, even for root.
    mkdirSync(`${contexts}.lock`)
    utimesSync(`${contexts}.lock`, 0, 0)
    const { code, stderr } = await type(['sites'])
    expect(code, stderr).toBe(0)
    expect(stderr).toContain('keeps trusting any machine with the token of site-0')
  })

  it('gets the status of all 20 responsive sites even if 20 other sites never answer', async () => {
    const { type, members, contexts } = await withSites(40)
    const unreachable = createServer()
    const port = await listenOnLoopback(unreachable)
    const text = readFileSync(contexts, 'utf8')
    const some = members.filter((_, index) => index % 2 === 0)
    writeFileSync(
      contexts,
      some.reduce((all, { address }) => all.replace(address, `127.0.0.1:${port}`), text),
    )
    const { sites } = documentOf(await type(['sites', '--json'])) as { sites: { answers: boolean }[] }
    expect(sites.filter(({ answers }) => answers)).toHaveLength(20)
    unreachable.close()
  })

  it('shows the status from a cluster’s second saved address if the member at the first address reports no leader', async () => {
    const { type, members, contexts } = await withSites(2)
    const [isolated, other] = members
    if (isolated === undefined || other === undefined) throw new Error('too few')
    const { cluster } = isolated.daemon.current
    isolated.daemon.current = {
      ...isolated.daemon.current,
      cluster: { ...cluster, state: 'degraded', leader: null },
    }
    const all = [isolated, other].map(({ id }) => [id, { name: 'x', server: true }])
    const key = /key: (.*)/.exec(readFileSync(contexts, 'utf8'))?.[1]
    const site = { addresses: [isolated.address, other.address], key, members: Object.fromEntries(all) }
    writeFileSync(contexts, stringify({ contexts: { shop: site } }))
    expect(rowsOf(await type(['sites']))[0]).toMatch(/^shop +formed/)
  })

  it('keeps showing the site list until the user interrupts the command if --watch is given', async () => {
    const { type } = await withSites(1)
    const leaving = new AbortController()
    const stdout = new Screen(true)
    const watching = type(['sites', '--watch'], { stdout, leaving: leaving.signal })
    await eventually(() => expect(stdout.text).toContain('site-0'))
    leaving.abort()
    expect((await watching).code).toBe(0)
    expect(stdout.text).toContain('Ctrl-C to quit')
  })

  it('uses the key in MUSTER_KEY_FILE instead of the context’s key, and leaves contexts.yaml unchanged', async () => {
    const { type, contexts } = await withSites(1)
    const text = readFileSync(contexts, 'utf8').replace('me.pem', 'absent.pem')
    writeFileSync(contexts, text)
    const env = { MUSTER_KEY_FILE: `${lab().directory}/me.pem` }
    expect(rowsOf(await type(['sites'], { env }))[0]).toContain('formed')
    expect((await type(['--cluster', 'site-0', 'status'], { env })).code).toBe(0)
    expect(readFileSync(contexts, 'utf8')).toBe(text)
  })

  it('suggests `muster context add` if there are no contexts', async () => {
    const { type } = await withSites(0)
    const ran = await type(['sites'])
    expect([ran.code, ran.stdout]).toEqual([0, expect.stringMatching(/muster context add/)])
  })
})

it('`muster sites` lists clusters that have an unavailable app or an overdue backup before healthy clusters', async () => {
  const { type, members } = await withSites(3)
  const apps = [
    { kind: 'Deployment', namespace: 'shop', name: 'till', ready: 0, wanted: 1, why: null },
  ] as const
  const backupProblems = [
    {
      code: 'volume.not-off-site.shop/till',
      severity: 'warning',
      since: '2026-01-01T00:00:00.000Z',
      message: 'overdue',
      hint: '',
      node: 'another',
    },
  ] as const
  for (const [at, { daemon }] of members.entries())
    daemon.healthNow = { ...daemon.healthNow, ...[{}, { apps }, { backupProblems }][at] }
  expect((await type(['sites'])).stdout).toMatch(
    /site-1 .* not up: shop\/till, 0 of 1\nsite-2 .* overdue\nsite-0 /,
  )
})

it.for(['sites', 'context list', 'status'])(
  '`muster %s` exits with 2 if MUSTER_CONTEXTS names a file that does not exist',
  async (line) => {
    const { code, stderr } = await laptop(lab().directory).type(line.split(' '))
    expect([code, stderr]).toEqual([2, expect.stringContaining('which does not exist')])
  },
)
