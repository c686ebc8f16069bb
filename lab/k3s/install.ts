/** Installs the fake k3s. */
import { type FakeOptions, installFake } from '../kubernetes/install.ts'

export const installK3s = (path: string, copy: FakeOptions): Promise<string> => installFake('k3s', path, copy)
