"""The tests with real clients import from this directory, but most changes don't run them. This finds a lost name at once."""

import ast
import importlib
import pathlib
import unittest

HERE = pathlib.Path(__file__).resolve().parent
COMPAT = HERE.parents[1] / "tests" / "compat"


def imports_from_here(script):
    """Yields the module and the name of each such import. The tests' own modules take precedence."""
    for node in ast.walk(ast.parse(script.read_text())):
        if not isinstance(node, ast.ImportFrom):
            continue

        file = f"{node.module}.py"
        is_own = (script.parent / file).exists() or (COMPAT / "python" / file).exists()
        if (HERE / file).exists() and not is_own:
            yield from ((node.module, alias.name) for alias in node.names)


class SharedNames(unittest.TestCase):
    def test_the_names_that_other_tests_import_exist(self):
        imports = {entry for script in COMPAT.rglob("*.py") for entry in imports_from_here(script)}
        self.assertIn(("broker_process", "BrokerProcess"), imports)

        missing = [f"{module}.{name}" for module, name in imports if not hasattr(importlib.import_module(module), name)]
        self.assertEqual(missing, [])
