/** Defines the globals that `installFake` normally writes into a fake. Import this file before the fake's modules. */
Object.assign(globalThis, { FAKE: { version: 'v1.33.10+k3s1', commit: '0badcafe', timeScale: 0.1 } })
