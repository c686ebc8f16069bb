import { expect, it } from 'vitest'
import { useDaemon } from './daemon.ts'
import { documentOf, run } from './run.ts'

const lab = useDaemon()

const TEXT = 'apiVersion: v1\nkind: Config\n'

it('`muster kubeconfig` prints the daemon’s kubeconfig unchanged', async () => {
  await lab().start()
  lab().daemon.kubeconfigAnswer = { ok: true, kubeconfig: TEXT }
  const argv = ['kubeconfig', '--socket', lab().socket]
  expect(await run(argv)).toEqual({ code: 0, stdout: TEXT, stderr: '' })
  expect(documentOf(await run([...argv, '--json']))).toEqual({ kubeconfig: TEXT })
})

it.each([
  ['the LAN address by default', [], 'lan'],
  ['the mesh address if given --address mesh', ['--address', 'mesh'], 'mesh'],
  [
    'a custom --address value, passed on unchanged',
    ['--address', 'api.shop-12.example:8443/&x=1'],
    'api.shop-12.example:8443/&x=1',
  ],
])('`muster kubeconfig` asks the daemon for a kubeconfig that points to %s', async (_, words, address) => {
  await lab().start()
  lab().daemon.kubeconfigAnswer = { ok: true, kubeconfig: TEXT }
  await run(['kubeconfig', ...words, '--socket', lab().socket])
  expect(lab().daemon.addresses).toEqual([address])
})

it('`muster kubeconfig` exits with 1 and a hint if the daemon refuses the request, and with 3 if no daemon is running', async () => {
  const argv = ['kubeconfig', '--socket', lab().socket]
  expect((await run(argv)).code).toBe(3)
  await lab().start()
  lab().daemon.kubeconfigAnswer = { ok: false, message: 'only a server has it', hint: 'ask on a server' }
  const { code, stdout, stderr } = await run(argv)
  expect([code, stdout, stderr]).toEqual([1, '', 'muster: only a server has it\n  hint: ask on a server\n'])
})
