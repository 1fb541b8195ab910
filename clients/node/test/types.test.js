// The TypeScript declarations, against the programs in programs.ts.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';

import ts from 'typescript';

test('programs written against earlier releases compile', () => {
  const path = (name) => fileURLToPath(new URL(name, import.meta.url));
  const options = {
    strict: true,
    noEmit: true,
    module: ts.ModuleKind.NodeNext,
    target: ts.ScriptTarget.ES2025,
    types: ['node'],
  };
  const host = { ...ts.createCompilerHost(options), getCurrentDirectory: () => path('..') };
  const files = [path('programs.ts'), path('../src/index.d.ts')];
  const program = ts.createProgram(files, options, host);
  const errors = files.flatMap((file) => ts.getPreEmitDiagnostics(program, program.getSourceFile(file)));
  assert.equal(ts.formatDiagnostics(errors, host), '');
});
