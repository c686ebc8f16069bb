import { describe, expect, it } from 'vitest'
import { connectToDaemon } from '../../src/host/api/client.ts'
import { ROUTES } from '../../src/host/api/routes.ts'
import { node, readyStatus } from '../host/api/fixtures.ts'
import { useDaemon } from './daemon.ts'
import { laptop, startMember } from './remote-member.ts'
import { run } from './run.ts'

const lab = useDaemon({ isStarted: true })
const statusOf = (version: string) => ({ ...readyStatus(), nodes: [node(0, { version }), node(1)] })
const runLocally = (line: string) => run([...line.split(' '), '--socket', lab().socket])

describe('a command that meets a daemon older than 0.10.0', () => {
  it.each(['status', 'status --wait ready', 'history', 'logs', 'app list', 'node approve rack-2 --yes'])(
    'fails with the upgrade step, and changes nothing: `muster %s`',
    async (line) => {
      lab().daemon.current = statusOf('0.9.0+d6812c60')
      const { code, stderr } = await runLocally(line)

      expect(code).toBe(1)
      expect(stderr).toContain('the daemon runs muster 0.9.0+d6812c60')
      expect(stderr).toContain('update every machine to 0.10.0 first')
      expect(lab().daemon.orders).toEqual([])
    },
  )

  it('also fails on a remote cluster', async () => {
    const { newKey, type } = laptop(lab().directory)
    const key = await newKey('me.pem')
    const member = await startMember()
    member.authorize({ operators: [key.id] })
    await type(['context', 'add', 'shop', member.address, '--key', key.file, '--yes'])

    const { current } = member.daemon
    member.daemon.current = {
      ...current,
      nodes: current.nodes.map((each) => ({ ...each, version: '0.9.0' })),
    }
    expect(await type(['--cluster', 'shop', 'history'])).toMatchObject({
      code: 1,
      stderr: expect.stringContaining('update every machine to 0.10.0 first'),
    })
  })
})

it.each(['0.10.0', '0.10.0+697caf3a', '0.11.0', '1.0.0'])(
  'a command works with a daemon of %s',
  async (version) => {
    lab().daemon.current = statusOf(version)
    expect(await runLocally('history')).toMatchObject({ code: 0 })
  },
)

it('a command works with a daemon that fails to report its status', async () => {
  lab().daemon.status = () => {
    throw new Error('a bug')
  }
  expect(await runLocally('history')).toMatchObject({ code: 0 })
})

it.each([16, 17, 18])('the daemon tells a command of format level %i to update', async (level) => {
  await expect(connectToDaemon(lab().socket).routes(ROUTES).settings({ level })).rejects.toMatchObject({
    code: 'MUSTER_E_OLDER',
    hint: expect.stringContaining('update muster'),
  })
})
