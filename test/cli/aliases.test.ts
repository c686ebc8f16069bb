import { describe, expect, it } from 'vitest'
import { resolveAlias } from '../../src/cli/framework/argv.ts'
import { useDaemon } from './daemon.ts'
import { laptop, startMember } from './remote-member.ts'
import { run } from './run.ts'

const lab = useDaemon()

describe.each([
  ['act run', 'run'],
  ['act list', 'lock list'],
  ['act break', 'lock break'],
  ['act output', 'rollout output'],
  ['page', 'dashboard'],
])('the command alias `muster %s`', (former, current) => {
  it.each([
    `${former} --help`,
    `help ${former}`,
    `--cluster shop ${former} --help`,
    `--cluster=shop ${former} --help`,
    `${former.replace(/ |$/, ' --cluster shop$&')} --help`,
  ])(
    `resolves to \`muster ${current}\`, whose help is printed when the user runs \`muster %s\``,
    async (line) => {
      expect(await run(line.split(' '))).toEqual({
        code: 0,
        stdout: expect.stringContaining(`Usage: muster ${current} [options]`),
        stderr: '',
      })
    },
  )

  it('is listed in `muster help` next to the command’s current name', async () => {
    expect((await run(['help'])).stdout).toMatch(new RegExp(`^  ${former} +muster ${current}$`, 'm'))
  })
})

it('the CLI does not expand the command aliases `page` and `act` where they appear as a cluster name or an argument', () => {
  for (const line of ['--cluster page status', 'logs act', 'run -- act run'])
    expect(resolveAlias(line.split(' ')).join(' ')).toBe(line)
})

it('the alias `muster act list` for `muster lock list` works on a remote cluster selected with --cluster NAME', async () => {
  const { newKey, type } = laptop(lab().directory)
  const key = await newKey('me.pem')
  const member = await startMember()
  member.authorize({ operators: [key.id] })
  await type(['context', 'add', 'shop', member.address, '--key', key.file, '--yes'])
  expect((await type(['--cluster', 'shop', 'act', 'list'])).stdout).toMatch(
    /^no disruption lock is held.*\n$/,
  )
  const { stderr } = await type(['--cluster', 'shop', 'act', 'break', 'first'])
  expect(stderr).toContain('`muster --cluster shop lock list`')
})
