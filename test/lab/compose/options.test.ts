import { describe, expect, it } from 'vitest'
import { parseOptions } from '../../../lab/compose/options.ts'
import { UsageError } from '../../../sim/campaign/flags.ts'

describe('the argument parser of the Docker Compose test script', () => {
  it('selects the test of the manual’s Docker Compose walkthrough if --distribution is not given', () => {
    expect(parseOptions([])).toEqual({ kind: 'page', isShort: false, isOfficial: false })
    expect(parseOptions(['--short', '--official'])).toEqual({ kind: 'page', isShort: true, isOfficial: true })
  })

  it('selects etcd or the fake k3s with --distribution, and a real k3s with --k3s-bin', () => {
    expect(parseOptions(['--distribution', 'etcd'])).toEqual({ kind: 'lab', k3s: null })
    expect(parseOptions(['--distribution', 'k3s'])).toEqual({
      kind: 'lab',
      k3s: { binary: null, hasKubelets: false },
    })
    const binary = process.execPath
    expect(parseOptions(['--distribution', 'k3s', '--k3s-bin', binary])).toEqual({
      kind: 'lab',
      k3s: { binary, hasKubelets: false },
    })
  })

  it.for([
    '--distribution k0s',
    `--k3s-bin ${process.execPath}`,
    '--distribution k3s --k3s-bin /nowhere/k3s',
    '--distribution etcd --short',
    '--colour',
    'three',
  ])('reports a usage error for the invalid arguments `%s`', (args) => {
    expect(() => parseOptions(args.split(' '))).toThrow(UsageError)
  })
})
