"""python3 -m unittest discover -s bench/peers -p '*_test.py'"""

import os
import sys
import tempfile
import unittest

import real_clients
import steady_clients


class RealClients(unittest.TestCase):
    def clients(self, program):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        clients = real_clients.Clients("Java", [sys.executable, "-c", program], os.path.join(folder.name, "log"))
        self.addCleanup(clients.end)
        return clients

    def test_a_pause_is_that_of_one_partition(self):
        times = iter([0, 0.01, 0.02, 0.05, 0.06, 0.07])
        pauses = steady_clients.Pauses("producer", 2, lambda: next(times))
        for partition in [0, 0, 1]:
            pauses.note(partition)
        self.assertEqual(pauses.take(), "50.0 40.0")
        self.assertEqual(pauses.take(), "0.0 50.0")

    def test_the_longest_pause_is_kept_until_it_is_taken(self):
        clients = self.clients("for told in ['300 5 20 900', '10 5 950 5']: input(); print(told, flush=True)")
        self.assertEqual([clients.is_flowing(), clients.is_flowing()], [False, True])
        self.assertEqual(list(clients.take()), [("Java producer", 300), ("Java consumer", 950)])
        self.assertEqual([pause for _, pause in clients.take()], [0, 0])

    def test_clients_that_have_ended_give_no_figure(self):
        with self.assertRaisesRegex(RuntimeError, "the clients of Java have failed"):
            self.clients("pass").is_flowing()
