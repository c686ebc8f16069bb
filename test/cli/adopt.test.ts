import { expect, it } from 'vitest'
import { useDaemon } from './daemon.ts'
import { documentOf, run } from './run.ts'

const lab = useDaemon()
const adopt = (...options: string[]): string[] => ['adopt', '--socket', lab().socket, ...options]

it('`muster adopt` asks the daemon to accept a disk that was moved from another machine, and prints the reply', async () => {
  await lab().start()
  lab().daemon.answer = { ok: true, message: 'this disk is of this machine now', hint: null, later: false }
  expect(await run(adopt())).toEqual({ code: 0, stdout: 'this disk is of this machine now\n', stderr: '' })
  expect(documentOf(await run(adopt('--json')))).toEqual({
    ok: true,
    message: 'this disk is of this machine now',
  })
  expect(lab().daemon.commands).toEqual(['adopt', 'adopt'])
})

it('`muster adopt` exits with 1 if the daemon replies that the disk already belongs to the local machine', async () => {
  await lab().start()
  lab().daemon.answer = {
    ok: false,
    message: 'the disk is of this machine already',
    hint: null,
    later: false,
  }
  const { code, stdout, stderr } = await run(adopt())
  expect([code, stdout]).toEqual([1, ''])
  expect(stderr).toMatch(/^muster: the disk is of this machine already\n {2}hint: /)
})

it('`muster adopt` exits with 3 if no daemon is running, and with 2 if given an unknown option', async () => {
  expect((await run(adopt())).code).toBe(3)
  expect((await run(adopt('--force'))).code).toBe(2)
})
